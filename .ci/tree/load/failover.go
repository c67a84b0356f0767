package main

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/go-zookeeper/zk"
	"logd.ci/tree/client"
)

const (
	failoverSessions = 30
	failoverTimeout  = 10 * time.Second
	writeInterval    = 50 * time.Millisecond
)

// failover measures the gaps between acknowledged writes. The line on standard input says that the fault has been injected.
// Each session writes to an ephemeral node of its own, so a missing node means a lost session.
func failover(o options) error {
	sessions := make([]*client.Session, failoverSessions)
	path := func(index int) string { return fmt.Sprintf("/failover-%d-%d", os.Getpid(), index) }
	err := inParallel(len(sessions), func(index int) error {
		sessions[index] = client.Connect(client.StartingAt(o.servers, index), failoverTimeout)
		_, err := sessions[index].Create(path(index), payload, zk.FlagEphemeral, client.OpenACL)
		return err
	})
	if err != nil {
		return err
	}

	injected, start := nextLine(), time.Now()
	acknowledged, lost := make([][]time.Duration, len(sessions)), make([]bool, len(sessions))
	finished := make(chan error, 1)
	go func() {
		finished <- inParallel(len(sessions), func(index int) error {
			defer sessions[index].Close()
			time.Sleep(writeInterval * time.Duration(index) / failoverSessions)
			// A second of writes after the fault, so that a server that stalls again is noticed.
			for remaining := time.Second / writeInterval; remaining > 0; time.Sleep(writeInterval) {
				afterFault := isClosed(injected)
				if _, err := sessions[index].Set(path(index), payload, -1); err == nil || err == zk.ErrNoNode {
					acknowledged[index] = append(acknowledged[index], time.Since(start))
					lost[index] = err != nil
					if afterFault {
						remaining--
					}
				}
			}
			return nil
		})
	}()
	time.Sleep(time.Second)
	if err := report(map[string]float64{"sessions": failoverSessions}); err != nil {
		return err
	}
	<-injected
	select {
	case <-finished:
	case <-time.After(ioTimeout):
		return fmt.Errorf("not every session was served within %v of the fault", ioTimeout)
	}

	result := map[string]float64{"gap": longestGap(slices.Concat(acknowledged...)), "lost": 0}
	for index := range sessions {
		result["client_gap"] = max(result["client_gap"], longestGap(acknowledged[index]))
		if lost[index] {
			result["lost"]++
		}
	}
	return report(result)
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}

// longestGap is in seconds.
func longestGap(times []time.Duration) float64 {
	var previous, longest time.Duration
	for _, at := range slices.Sorted(slices.Values(times)) {
		previous, longest = at, max(longest, at-previous)
	}
	return longest.Seconds()
}
