"""What a member of a group writes down as it happens, and what it still has to commit. The lines are defined in ../README.md.

Each line leaves in one write, to a file that all members of the group append to, so they stand in the order in which things happened:
read is written before it is committed, and revoked before another member is assigned.
"""
import os


class Ledger:
    def __init__(self, name):
        self.name = name
        self.run = {}  # partition -> the first and the last offset since the last line about it
        self.next = {}  # partition -> the offset to be committed

    def add(self, partition, offset):
        first, last = self.run.get(partition, (offset, offset - 1))
        if offset != last + 1:
            self.say("read", partition, first, last)
            first = offset
        self.run[partition] = first, offset
        self.next[partition] = offset + 1

    def to_commit(self):
        """Writes down what was added; gives partition -> next offset of all that the broker has not acknowledged yet."""
        for partition, (first, last) in self.run.items():
            self.say("read", partition, first, last)
        self.run.clear()
        return dict(self.next)

    def committed(self, offsets):
        for partition, offset in offsets.items():
            self.say("committed", partition, offset)
            if self.next.get(partition) == offset:
                del self.next[partition]

    def assigned(self, partitions):
        self.say("assigned", *sorted(partitions))

    def revoked(self, partitions):
        """What was not committed of them is no longer this member's to commit."""
        self.to_commit()
        for partition in partitions:
            self.next.pop(partition, None)
        self.say("revoked", *sorted(partitions))

    def say(self, *words):
        os.write(1, (" ".join([self.name, *map(str, words)]) + "\n").encode())
