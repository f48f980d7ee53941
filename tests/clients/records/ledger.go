package records

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
)

// Ledger is what a member of a group writes down as it happens, and what it still has to commit: see ledger.py.
type Ledger struct {
	name string
	mu   sync.Mutex
	run  map[int32][2]int64 // the first and the last offset since the last line about a partition
	next map[int32]int64    // the offset to be committed
}

// NewLedger is the ledger of the member of that name.
func NewLedger(name string) *Ledger {
	return &Ledger{name: name, run: map[int32][2]int64{}, next: map[int32]int64{}}
}

// Add takes a record that was read.
func (l *Ledger) Add(partition int32, offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	run, open := l.run[partition]
	if open && offset != run[1]+1 {
		l.say("read", partition, run[0], run[1])
	}
	if !open || offset != run[1]+1 {
		run[0] = offset
	}
	l.run[partition] = [2]int64{run[0], offset}
	l.next[partition] = offset + 1
}

// ToCommit writes down what was added, and gives the next offset of each partition of which the broker has not acknowledged all.
func (l *Ledger) ToCommit() map[int32]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for partition, run := range l.run {
		l.say("read", partition, run[0], run[1])
	}
	clear(l.run)
	offsets := map[int32]int64{}
	for partition, offset := range l.next {
		offsets[partition] = offset
	}
	return offsets
}

// Committed takes what the broker has acknowledged.
func (l *Ledger) Committed(offsets map[int32]int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for partition, offset := range offsets {
		l.say("committed", partition, offset)
		if l.next[partition] == offset {
			delete(l.next, partition)
		}
	}
}

// Assigned writes down which partitions were given to this member.
func (l *Ledger) Assigned(partitions []int32) { l.sayAll("assigned", partitions) }

// Revoked takes partitions that were taken away: what was not committed of them is no longer this member's to commit.
func (l *Ledger) Revoked(partitions []int32) {
	l.ToCommit()
	l.mu.Lock()
	for _, partition := range partitions {
		delete(l.next, partition)
	}
	l.mu.Unlock()
	l.sayAll("revoked", partitions)
}

func (l *Ledger) sayAll(verb string, partitions []int32) {
	words := []any{verb}
	for _, partition := range slices.Sorted(slices.Values(partitions)) {
		words = append(words, partition)
	}
	l.say(words...)
}

func (l *Ledger) say(words ...any) {
	line := l.name + " " + strings.TrimSuffix(fmt.Sprintln(words...), "\n") + "\n"
	os.Stdout.WriteString(line)
}
