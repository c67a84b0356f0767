package main

import (
	"fmt"
	"strconv"
	"time"
)

const (
	clients = 16
	// With 16 clients this stays below the 500 outstanding requests at which one of three ZooKeeper servers throttles.
	window         = 64
	pathBytes      = 40
	nodesPerParent = 1_000
	nodesPerMulti  = 100
)

// appendPath names a node. Each parent has a thousand.
func appendPath(path []byte, root string, node int) []byte {
	path = append(appendParent(path, root, node), '/')
	path = strconv.AppendInt(path, int64(node), 10)
	for len(path) < pathBytes {
		path = append(path, '_')
	}
	return path
}

func appendParent(path []byte, root string, node int) []byte {
	return strconv.AppendInt(append(append(path, root...), '/'), int64(node/nodesPerParent), 10)
}

// pool is a set of sessions, spread evenly over the servers.
type pool []*connection

func openPool(servers []string, size int) (pool, error) {
	p := make(pool, size)
	return p, inParallel(size, func(index int) (err error) {
		p[index], err = connect(servers[index%len(servers)])
		return err
	})
}

func (p pool) close() error {
	return inParallel(len(p), func(index int) error { return p[index].close() })
}

// forEach shares the numbers below count among the sessions, which call queue for each with the given window.
func (p pool) forEach(count int, window int32, queue func(c *connection, number int)) error {
	return inParallel(len(p), func(index int) error {
		number := index
		return p[index].pipeline(window, func() bool {
			if number >= count {
				return false
			}
			queue(p[index], number)
			number += len(p)
			return true
		})
	})
}

// inMultis creates or writes the first nodes, a hundred per request.
func (p pool) inMultis(op int32, root string, nodes int) error {
	return p.forEach((nodes+nodesPerMulti-1)/nodesPerMulti, 2, func(c *connection, number int) {
		c.queue(opMulti, func(e encoder) encoder {
			var buffer [pathBytes]byte
			for node := number * nodesPerMulti; node < min(nodes, (number+1)*nodesPerMulti); node++ {
				if path := appendPath(buffer[:0], root, node); op == opCreate {
					e = e.multiStep(op).create(path)
				} else {
					e = e.multiStep(op).setData(path)
				}
			}
			return e.multiEnd()
		})
	})
}

func (p pool) createParents(root string, nodes int) error {
	parents := [][]byte{[]byte(root)}
	for node := 0; node < nodes; node += nodesPerParent {
		parents = append(parents, appendParent(nil, root, node))
	}
	return p[:1].forEach(len(parents), window, func(c *connection, number int) {
		c.queue(opCreate, func(e encoder) encoder { return e.create(parents[number]) })
	})
}

func fill(o options) error {
	p, err := openPool(o.servers, clients)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := p.createParents(o.root, o.nodes); err != nil {
		return err
	}
	if err := p.inMultis(opCreate, o.root, o.nodes); err != nil {
		return err
	}
	return p.finish(o.nodes, time.Since(start))
}

func (p pool) finish(operations int, elapsed time.Duration) error {
	if err := p.close(); err != nil {
		return err
	}
	return report(map[string]float64{"operations": float64(operations), "seconds": elapsed.Seconds()})
}

// saturate sends single setData or getData requests in a closed loop.
func saturate(o options, op int32) error {
	p, err := openPool(o.servers, clients)
	if err != nil {
		return err
	}
	start := time.Now()
	err = inParallel(len(p), func(index int) error {
		c, path := p[index], make([]byte, 0, pathBytes)
		return c.pipeline(window, func() bool {
			path = appendPath(path[:0], o.root, (index+int(c.sent)*clients)%o.nodes)
			c.queue(op, func(e encoder) encoder {
				if op == opSetData {
					return e.setData(path)
				}
				return e.getData(path, false)
			})
			return time.Since(start) < o.duration
		})
	})
	if err != nil {
		return err
	}
	elapsed, operations := time.Since(start), 0
	for _, c := range p {
		operations += int(c.answered)
	}
	return p.finish(operations, elapsed)
}

func watch(o options) error {
	watchers, err := openPool(o.servers, clients)
	if err != nil {
		return err
	}
	start := time.Now()
	err = watchers.forEach(o.nodes, window, func(c *connection, node int) {
		var buffer [pathBytes]byte
		c.queue(opGetData, func(e encoder) encoder { return e.getData(appendPath(buffer[:0], o.root, node), true) })
	})
	if err != nil {
		return err
	}
	if err := report(map[string]float64{"seconds": time.Since(start).Seconds()}); err != nil {
		return err
	}

	changes, proceed, changed := o.nodes/10, nextLine(), make(chan error, 1)
	go func() {
		<-proceed
		writers, err := openPool(o.servers, clients)
		if err == nil {
			err = writers.inMultis(opSetData, o.root, changes)
		}
		if err == nil {
			err = writers.close()
		}
		changed <- err
	}()
	// Pings keep the sessions alive, and their answers follow the notifications.
	var deadline time.Time
	for notified := 0; notified != changes || deadline.IsZero(); time.Sleep(20 * time.Millisecond) {
		select {
		case err := <-changed:
			if err != nil {
				return err
			}
			deadline = time.Now().Add(ioTimeout)
		default:
		}
		if !deadline.IsZero() && time.Now().After(deadline) {
			return fmt.Errorf("%d changes caused %d notifications", changes, notified)
		}
		notified = 0
		for _, c := range watchers {
			if err := c.ping(); err != nil {
				return err
			}
			notified += c.notifications
		}
	}
	if err := watchers.close(); err != nil {
		return err
	}
	return report(map[string]float64{"notifications": float64(changes)})
}
