import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Collection;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;

/** What a member of a group writes down as it happens, and what it still has to commit: see ../records/ledger.py. */
final class Ledger {
    private record Run(long first, long last) {}

    private final String name;
    private final FileOutputStream out = new FileOutputStream(FileDescriptor.out);
    /** The offsets since the last line about a partition. */
    private final Map<Integer, Run> runs = new TreeMap<>();
    /** The offsets to be committed. */
    private final Map<Integer, Long> next = new TreeMap<>();

    Ledger(String name) {
        this.name = name;
    }

    void add(int partition, long offset) {
        Run run = runs.get(partition);
        if (run != null && offset != run.last + 1) {
            say("read " + partition + " " + run.first + " " + run.last);
            run = null;
        }
        runs.put(partition, new Run(run == null ? offset : run.first, offset));
        next.put(partition, offset + 1);
    }

    /** Writes down what was added; gives the next offset of each partition of which the broker has not acknowledged all. */
    Map<Integer, Long> toCommit() {
        runs.forEach((partition, run) -> say("read " + partition + " " + run.first + " " + run.last));
        runs.clear();
        return new TreeMap<>(next);
    }

    void committed(Map<Integer, Long> offsets) {
        offsets.forEach((partition, offset) -> {
            say("committed " + partition + " " + offset);
            next.remove(partition, offset);
        });
    }

    void assigned(Collection<Integer> partitions) {
        say("assigned" + words(partitions));
    }

    /** What was not committed of them is no longer this member's to commit. */
    void revoked(Collection<Integer> partitions) {
        toCommit();
        next.keySet().removeAll(partitions);
        say("revoked" + words(partitions));
    }

    private static String words(Collection<Integer> partitions) {
        return partitions.stream().sorted().map(partition -> " " + partition).collect(Collectors.joining());
    }

    private void say(String words) {
        try {
            out.write((name + " " + words + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
