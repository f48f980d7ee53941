package main

import (
	"context"
	"errors"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"ottla/tests/clients/records"

	"github.com/IBM/sarama"
)

// handler writes down what one member reads. sarama does not say whether a commit was acknowledged, so commits are not written down.
type handler struct {
	topic  string
	ledger *records.Ledger
}

// member reads in a group until it is told to leave.
func member(bootstrap, topic, group, name string) {
	config := newConfig()
	config.ClientID = name
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval = 200 * time.Millisecond
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = time.Second
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategyRange()}
	leaving, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	consumer, err := sarama.NewConsumerGroup(strings.Split(bootstrap, ","), group, config)
	check(err)
	for leaving.Err() == nil {
		// It ends with each rebalance, and when the node is away.
		if err := consumer.Consume(leaving, []string{topic}, handler{topic, records.NewLedger(name)}); err != nil && !errors.Is(err, context.Canceled) {
			log.Print(err)
			time.Sleep(100 * time.Millisecond)
		}
	}
	check(consumer.Close())
}

func (h handler) Setup(session sarama.ConsumerGroupSession) error {
	h.ledger.Assigned(session.Claims()[h.topic])
	return nil
}

func (h handler) Cleanup(session sarama.ConsumerGroupSession) error {
	h.ledger.Revoked(session.Claims()[h.topic])
	return nil
}

// ConsumeClaim runs beside the other partitions', each in its own goroutine.
func (h handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		h.ledger.Add(m.Partition, m.Offset)
		h.ledger.ToCommit()
		session.MarkMessage(m, "")
	}
	return nil
}
