// A worker on franz-go: `program BOOTSTRAP`. Its output is described in ../history.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var statuses = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}

func main() {
	var lock sync.Mutex
	// The results of each partition since the last poll.
	results := map[int32]error{}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ShareGroup("workers"),
		kgo.ConsumeTopics("jobs"),
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, acknowledged kgo.ShareAckResults) {
			lock.Lock()
			defer lock.Unlock()
			for _, result := range acknowledged {
				if results[result.Partition] == nil {
					results[result.Partition] = result.Err
				}
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, partition int32, err error) { log.Printf("partition %d: %v", partition, err) })
		lock.Lock()
		clear(results)
		lock.Unlock()
		partitions := acknowledge(fetches.Records())
		if err := client.FlushAcks(context.Background()); err != nil {
			log.Fatal(err)
		}
		lock.Lock()
		for partition := range partitions {
			err, found := results[partition]
			if !found {
				err = errors.New("no result")
			}
			if err == nil {
				fmt.Println("confirmed", time.Now().UnixMilli(), partition)
			} else {
				fmt.Println("failed", time.Now().UnixMilli(), partition, err)
			}
		}
		lock.Unlock()
	}
}

// acknowledge reports and acknowledges records, and returns their partitions.
func acknowledge(records []*kgo.Record) map[int32]bool {
	partitions := map[int32]bool{}
	for _, record := range records {
		outcome := string(record.Value)
		if outcome == "retry" && record.DeliveryCount() == 1 {
			outcome = "release"
		} else if outcome == "retry" {
			outcome = "accept"
		}
		fmt.Println("delivered", time.Now().UnixMilli(), record.Partition, record.Offset, record.DeliveryCount(), outcome)
		record.Ack(statuses[outcome])
		partitions[record.Partition] = true
	}
	return partitions
}
