package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func franzClient(c client, options ...kgo.Opt) (*kgo.Client, error) {
	password := scram.Auth{User: settings["sasl.username"], Pass: settings["sasl.password"]}
	switch settings["sasl.mechanism"] {
	case gssapiName:
		options = append(options, kgo.SASL(kerberos.Auth{Client: kerberosClient(), Service: settings["sasl.kerberos.service.name"]}.AsMechanism()))
	case sha256Name:
		options = append(options, kgo.SASL(password.AsSha256Mechanism()))
	case sha512Name:
		options = append(options, kgo.SASL(password.AsSha512Mechanism()))
	}
	return kgo.NewClient(append(options, kgo.DialTLSConfig(tlsConfig()), kgo.SeedBrokers(c.brokers...), kgo.ClientID(c.name), kgo.DefaultProduceTopic(c.topic))...)
}

// franzProduce chooses the partitioner by the first record.
func franzProduce(c client) error {
	var options []kgo.Opt
	records := <-c.sends
	if len(records) > 0 && records[0].partition >= 0 {
		options = append(options, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	producer, err := franzClient(c, options...)
	if err != nil {
		return err
	}
	for ; ; records = <-c.sends {
		for _, r := range records {
			done := func(stored *kgo.Record, err error) { c.reportResult(r.id, stored.Offset, err) }
			producer.Produce(context.Background(), &kgo.Record{Partition: r.partition, Key: r.key, Value: r.value}, done)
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
		sent := <-c.sends
		for _, r := range sent {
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
		for _, r := range sent {
			c.reportResult(r.id, -1, err)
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
			fetches.EachRecord(func(r *kgo.Record) { c.reportRead(r.Partition, r.Offset, r.Value) })
		}
	}
}
