package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
)

func franzClient(c client, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(c.brokers...), kgo.ClientID(c.name), kgo.DefaultProduceTopic(c.topic))...)
}

func franzProduce(c client) error {
	producer, err := franzClient(c)
	if err != nil {
		return err
	}
	for {
		for _, r := range <-c.sends {
			producer.Produce(context.Background(), kgo.KeySliceRecord(r.key, r.value), func(_ *kgo.Record, err error) { c.reportResult(r.value, err) })
		}
	}
}

func franzTransact(c client) error {
	producer, err := franzClient(c, kgo.TransactionalID(c.name))
	if err != nil {
		return err
	}
	for ctx := context.Background(); ; {
		var records []*kgo.Record
		for _, r := range <-c.sends {
			records = append(records, kgo.KeySliceRecord(r.key, r.value))
		}
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		err := producer.ProduceSync(ctx, records...).FirstErr()
		if err == nil {
			err = producer.EndTransaction(ctx, kgo.TryCommit)
		}
		if err != nil {
			err = errors.Join(err, producer.EndTransaction(ctx, kgo.TryAbort))
		}
		for _, r := range records {
			c.reportResult(r.Value, err)
		}
	}
}

func franzConsumer(committed bool) func(client) error {
	return func(c client) error {
		options := []kgo.Opt{kgo.ConsumerGroup(c.name), kgo.ConsumeTopics(c.topics()...)}
		if committed {
			options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		}
		consumer, err := franzClient(c, options...)
		if err != nil {
			return err
		}
		for {
			fetches := consumer.PollFetches(context.Background())
			fetches.EachError(func(_ string, _ int32, err error) { c.report("error", err) })
			fetches.EachRecord(func(r *kgo.Record) { c.report("read", string(r.Value)) })
		}
	}
}
