package main

import (
	"context"
	"log"
	"math/rand"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// double reads numbers, writes twice of each, and commits both in one transaction; some transactions are given up. Until it is killed.
func double(bootstrap, numbers, doubles, name string) {
	ctx := context.Background()
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(addresses(bootstrap)...),
		kgo.TransactionalID(numbers+"-"+name),
		kgo.TransactionTimeout(10*time.Second),
		kgo.DefaultProduceTopic(doubles),
		kgo.ConsumerGroup(numbers),
		kgo.ConsumeTopics(numbers),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RequireStableFetchOffsets(),
		kgo.SessionTimeout(6*time.Second),
		kgo.HeartbeatInterval(time.Second),
	)
	check(err)
	for {
		fetches := session.PollRecords(ctx, 50)
		fetches.EachError(func(_ string, p int32, err error) { log.Printf("partition %d not read: %v", p, err) })
		if fetches.NumRecords() == 0 {
			continue
		}
		check(session.Begin())
		fetches.EachRecord(func(r *kgo.Record) {
			number, err := strconv.Atoi(string(r.Value))
			check(err)
			session.Produce(ctx, &kgo.Record{Key: r.Key, Value: []byte(strconv.Itoa(2 * number))}, nil)
		})
		commit := kgo.TransactionEndTry(rand.Float64() >= 0.1)
		if _, err := session.End(ctx, commit); err != nil {
			log.Fatalf("%s cannot go on: %v", name, err)
		}
	}
}
