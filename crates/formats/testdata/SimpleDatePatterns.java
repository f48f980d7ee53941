import java.text.ParsePosition;
import java.text.SimpleDateFormat;
import java.util.Date;
import java.util.Locale;
import java.util.Random;
import java.util.TimeZone;

/**
 * With JDK 17: java SimpleDatePatterns.java > simple-date-patterns.txt
 *
 * <p>Each line is: pattern | instant | the instant formatted in UTC | a text | its lenient parse | its strict parse as a
 * whole. The text is the instant formatted in a random zone, sometimes with an edit. A failed parse is "-".
 */
public class SimpleDatePatterns {
    static final Random RANDOM = new Random(45);
    static final String[] COMMON = {
        "yyyy-MM-dd'T'HH:mm:ss.SSSXXX", "yyyyMMddHHmmssSSS", "EEE, d MMM yyyy HH:mm:ss Z", "YYYY-MM-dd", "YYYY-'W'ww-u",
        "M/d/yyyy h:mm a", "EEE MMM dd HH:mm:ss zzz yyyy", "yyyy.DDD G kk:mmX", "[yyyy] 'o''clock' ''K", "yyyy MMMM F EEEE",
        "yyyy-MM W E", "yyyy w", "yyyy-MM-dd HH:mm a",
    };
    static final String[] ZONES = {
        "UTC", "GMT+05:30", "GMT-03:00", "America/Los_Angeles", "America/New_York", "Europe/Paris", "Asia/Tokyo",
    };

    static String pick(String... choices) {
        return choices[RANDOM.nextInt(choices.length)];
    }

    static String pattern() {
        if (RANDOM.nextInt(3) == 0) return pick(COMMON);
        StringBuilder pattern = new StringBuilder();
        for (int fields = 1 + RANDOM.nextInt(6); fields > 0; fields--) {
            String letter = pick("GyyyYMMLwWDddFEuaHkKhmsSzZX".split(""));
            pattern.append(letter.repeat(1 + RANDOM.nextInt(letter.equals("X") ? 3 : 4)));
            pattern.append(pick("", "/", " ", ":", ", ", "'T'"));
        }
        return pattern.toString();
    }

    static SimpleDateFormat format(String pattern, String zone) {
        SimpleDateFormat format = new SimpleDateFormat(pattern, Locale.US);
        format.setTimeZone(TimeZone.getTimeZone(zone));
        format.set2DigitYearStart(new Date(-725_000_000_000L));
        return format;
    }

    static String parse(String pattern, String text, boolean lenient) {
        SimpleDateFormat format = format(pattern, "UTC");
        format.setLenient(lenient);
        ParsePosition position = new ParsePosition(0);
        Date date = format.parse(text, position);
        return date == null || !lenient && position.getIndex() < text.length() ? "-" : "" + date.getTime();
    }

    static String edit(String text) {
        int at = RANDOM.nextInt(text.length());
        switch (RANDOM.nextInt(10)) {
            case 0: return text.toLowerCase(Locale.US);
            case 1: return text.substring(0, at);
            case 2: return text + pick(" x", "0");
            case 3: return text.replace(" ", "  ");
            case 4: return text.replace(pick("0", "1", "2"), pick("0", "3", "9"));
            default: return text;
        }
    }

    public static void main(String[] arguments) {
        for (int line = 0; line < 800; line++) {
            String pattern = pattern();
            int kind = RANDOM.nextInt(8);
            long millis = kind == 0 ? RANDOM.nextLong() % 400_000_000_000_000L
                    : kind == 1 ? RANDOM.nextLong() % 70_000_000_000_000L
                    // Within a week of New Year.
                    : kind == 2 ? (10 + RANDOM.nextInt(50)) * 31_556_952_000L + RANDOM.nextInt() / 4
                    : 1_400_000_000_000L + RANDOM.nextLong() % 700_000_000_000L;
            // Long zone names and the offsets of historical dates are not supported.
            String zone = pattern.contains("zzzz") || kind < 2 || pattern.contains("z") && !pattern.contains("yyyy")
                    ? "UTC" : pick(ZONES);
            String text = edit(format(pattern, zone).format(new Date(millis)));
            String utc = format(pattern, "UTC").format(new Date(millis));
            System.out.println(String.join("|", pattern, "" + millis, utc, text, parse(pattern, text, true), parse(pattern, text, false)));
        }
    }
}
