import java.time.Instant;
import java.time.ZoneId;
import java.time.format.DateTimeFormatter;
import java.util.Locale;

/** With JDK 17: java DatePatterns.java > date-patterns.txt */
public class DatePatterns {
    public static void main(String[] arguments) {
        String patterns = "G|GGGG|GGGGG|u|yy|yyyy|Y|YY|Q|QQ|QQQ|QQQQ|qqqqq|M|MMM|MMMM|MMMMM|LL|w|ww|W|d|ppd|D|DDD|F|g"
                + "|E|EEEE|EEEEE|e|ee|eee|c|a|h|K|k|HH|m|ss|S|SSSSSS|A|n|N|VV|z|O|OOOO|X|XX|XXX|x|xxx|Z|ZZZZ|ZZZZZ";
        System.out.println(patterns);
        for (long millis : new long[] {1735491723045L, 1688428800000L, 1609502400999L, 951782400001L}) {
            for (String zone : new String[] {"UTC", "America/New_York", "Asia/Kolkata"}) {
                StringBuilder line = new StringBuilder(millis + "|" + zone);
                for (String pattern : patterns.split("\\|")) {
                    DateTimeFormatter format = DateTimeFormatter.ofPattern(pattern, Locale.US);
                    line.append('|').append(format.format(Instant.ofEpochMilli(millis).atZone(ZoneId.of(zone))));
                }
                System.out.println(line);
            }
        }
    }
}
