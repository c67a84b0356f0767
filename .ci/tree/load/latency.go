package main

import (
	"errors"
	"slices"
	"syscall"
	"time"
)

// createAtRate is an open loop: requests go out on schedule whether or not earlier ones were answered, and latency counts
// from the scheduled time. They go to each server in turn.
func createAtRate(o options) error {
	count := int(o.duration.Seconds() * float64(o.rate))
	if count == 0 {
		return errors.New("-duration is too short for one request")
	}
	p, err := openPool(o.servers, len(o.servers))
	if err != nil {
		return err
	}
	if err := p.createParents(o.root, count); err != nil {
		return err
	}
	start := time.Now()
	due := func(node int) time.Time { return start.Add(time.Duration(node) * time.Second / time.Duration(o.rate)) }
	send := func() error {
		for node := range count {
			sleepUntil(due(node))
			c := p[node%len(p)]
			c.queue(opCreate, func(e encoder) encoder { return e.create(appendPath(nil, o.root, node)) })
			if err := c.flush(); err != nil {
				return err
			}
		}
		return nil
	}
	latencies := make([]time.Duration, count)
	err = inParallel(len(p)+1, func(index int) error {
		if index == len(p) {
			return send()
		}
		for node := index; node < count; node += len(p) {
			if err := p[index].receive(); err != nil {
				return err
			}
			latencies[node] = time.Since(due(node))
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := p.close(); err != nil {
		return err
	}
	slices.Sort(latencies)
	return report(map[string]float64{"operations": float64(count), "p50": latencies[count/2].Seconds(), "p99": latencies[count*99/100].Seconds()})
}

// sleepUntil avoids Go's timers, which would add up to a millisecond to every latency.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		duration := syscall.NsecToTimespec(int64(left))
		_ = syscall.Nanosleep(&duration, nil) // an interrupted sleep is repeated
	}
}
