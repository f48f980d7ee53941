package main

import (
	"context"
	"log"
	"os/signal"
	"syscall"
	"time"

	"ottla/tests/clients/records"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var protocols = map[string][]kgo.Opt{
	"eager":       {kgo.Balancers(kgo.RangeBalancer()), kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(time.Second)},
	"cooperative": {kgo.Balancers(kgo.CooperativeStickyBalancer()), kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(time.Second)},
	"consumer":    {kgo.Balancers(kgo.CooperativeStickyBalancer()), kgo.ServerSideBalancer()},
}

// member reads in a group until it is told to leave.
type member struct {
	client *kgo.Client
	topic  string
	ledger *records.Ledger
}

func newMember(bootstrap, topic, group, name, protocol string) *member {
	m := &member{topic: topic, ledger: records.NewLedger(name)}
	m.client = connect(bootstrap, append(protocols[protocol],
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.ClientID(name),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, given map[string][]int32) { m.ledger.Assigned(given[topic]) }),
		kgo.OnPartitionsRevoked(func(_ context.Context, client *kgo.Client, taken map[string][]int32) {
			m.commit(client)
			m.ledger.Revoked(taken[topic])
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) { m.ledger.Revoked(lost[topic]) }),
	)...)
	return m
}

func (m *member) run() {
	leaving, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	for leaving.Err() == nil {
		ctx, cancel := context.WithTimeout(leaving, 200*time.Millisecond)
		fetches := m.client.PollRecords(ctx, 500)
		cancel()
		fetches.EachError(func(_ string, p int32, err error) {
			if ctx.Err() == nil {
				log.Printf("partition %d not read: %v", p, err)
			}
		})
		fetches.EachRecord(func(r *kgo.Record) { m.ledger.Add(r.Partition, r.Offset) })
		m.commit(m.client)
		m.client.AllowRebalance()
	}
	m.client.CloseAllowingRebalance()
}

func (m *member) commit(client *kgo.Client) {
	offsets := m.ledger.ToCommit()
	if len(offsets) == 0 {
		return
	}
	asked := map[int32]kgo.EpochOffset{}
	for partition, offset := range offsets {
		asked[partition] = kgo.EpochOffset{Epoch: -1, Offset: offset}
	}
	client.CommitOffsetsSync(context.Background(), map[string]map[int32]kgo.EpochOffset{m.topic: asked},
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, answer *kmsg.OffsetCommitResponse, err error) {
			if err != nil {
				log.Printf("not committed: %v", err)
				return
			}
			for _, topic := range answer.Topics {
				for _, p := range topic.Partitions {
					if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
						log.Printf("partition %d not committed: %v", p.Partition, err)
						delete(offsets, p.Partition)
					}
				}
			}
			m.ledger.Committed(offsets)
		})
}

// committed writes down what the group has committed, until it is killed; a broker that is away is asked again.
func committed(bootstrap, topic, group string) {
	admin, ledger, before := kadm.NewClient(connect(bootstrap)), records.NewLedger("broker"), [records.Partitions]int64{-1, -1, -1}
	for ; ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), stalled)
		offsets, err := admin.FetchOffsets(ctx, group)
		cancel()
		if err == nil {
			err = offsets.Error()
		}
		if err != nil {
			log.Print(err)
			continue
		}
		for p := range int32(records.Partitions) {
			now := int64(-1)
			if offset, known := offsets.Lookup(topic, p); known {
				now = offset.At
			}
			if now != before[p] {
				ledger.Committed(map[int32]int64{p: now})
			}
			before[p] = now
		}
	}
}
