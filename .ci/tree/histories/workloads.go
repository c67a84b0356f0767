package main

import (
	"fmt"
	"log"
	"strconv"

	"github.com/go-zookeeper/zk"
	"logd.ci/tree/client"
)

var (
	registers = []string{"register-0", "register-1"}
	groups    = []string{"multi-0", "multi-1"}
)

const sequenceObject = "sequence"

func nodePath(object string, node int) string { return fmt.Sprintf("/%s.%d", object, node) }

func (w *worker) pick(objects []string) string { return objects[w.random.IntN(len(objects))] }

// readNode returns the node's version, or false if there was no answer.
func (w *worker) readNode(object string, node int) (int32, bool) {
	output := w.read(object, Input{Kind: "read", Node: node}, func() (Output, error) {
		data, stat, err := w.session.Get(nodePath(object, node))
		if err != nil {
			return Output{}, err
		}
		return Output{Value: string(data), Numbers: []int32{stat.Version}}, nil
	})
	if len(output.Numbers) == 0 {
		return 0, false
	}
	return output.Numbers[0], true
}

// readAny is all that a reader does, so its reads never wait behind writes of its own.
func (w *worker) readAny() {
	switch w.random.IntN(3) {
	case 0:
		w.readNode(w.pick(registers), 0)
	case 1:
		w.readNode(w.pick(groups), w.random.IntN(groupSize))
	default:
		w.readParent()
	}
}

// runRegisters writes unconditionally, or reads and then compares and sets.
func (w *worker) runRegisters() {
	for ; ; w.think() {
		object, step := w.pick(registers), Step{Version: -1, Value: w.uniqueValue()}
		if w.random.IntN(2) == 0 {
			version, answered := w.readNode(object, 0)
			if !answered {
				continue
			}
			step.Version = version
			w.think()
		}
		w.setRegister(object, step)
	}
}

func (w *worker) setRegister(object string, step Step) Output {
	return w.write(object, Input{Kind: "write", Steps: []Step{step}}, func() (Output, error) {
		stat, err := w.session.Set(nodePath(object, 0), []byte(step.Value), step.Version)
		if err != nil {
			return Output{}, err
		}
		return Output{Numbers: []int32{stat.Version}}, nil
	})
}

func probeObject(server int) string { return fmt.Sprintf("register-probe-%d", server) }

// runProbe writes a register through one server on each request, and then reads it through another. No other client writes it:
// logd makes a read wait for uncommitted writes to its node, so a busy node is never stale at a deposed leader.
func runProbe(object string, writer, reader *worker, requests <-chan struct{}) {
	for range requests {
		begun := writer.recorder.now()
		for writer.setRegister(object, Step{Version: -1, Value: writer.uniqueValue()}).Unknown {
			writer.think()
		}
		writer.recorder.count("probed", begun)
		reader.readNode(object, 0)
	}
}

// runMulti writes two or three nodes on a condition. The condition is in the middle, so that a failure has a step to undo.
func (w *worker) runMulti() {
	for ; ; w.think() {
		object, nodes := w.pick(groups), w.random.Perm(groupSize)
		version, answered := w.readNode(object, nodes[1])
		if !answered {
			continue
		}
		w.think()
		steps := []Step{{nodes[0], -1, w.uniqueValue()}, {nodes[1], version, ""}, {nodes[2], -1, w.uniqueValue()}}
		if w.random.IntN(2) == 0 {
			steps[1].Value = w.uniqueValue()
		}
		var requests []any
		for _, step := range steps {
			path := nodePath(object, step.Node)
			if step.Value == "" {
				requests = append(requests, &zk.CheckVersionRequest{Path: path, Version: step.Version})
			} else {
				requests = append(requests, &zk.SetDataRequest{Path: path, Data: []byte(step.Value), Version: step.Version})
			}
		}
		w.write(object, Input{Kind: "write", Steps: steps}, func() (Output, error) { return w.multi(requests...) })
	}
}

// multi returns the versions that its setData steps made.
func (w *worker) multi(requests ...any) (Output, error) {
	results, err := w.session.Multi(requests...)
	var output Output
	for _, result := range results {
		if result.Stat != nil {
			output.Numbers = append(output.Numbers, result.Stat.Version)
		}
	}
	return output, err
}

func (w *worker) readParent() {
	w.read(sequenceObject, Input{Kind: "read"}, func() (Output, error) {
		_, stat, err := w.session.Get("/" + sequenceObject)
		if err != nil {
			return Output{}, err
		}
		return Output{Numbers: []int32{stat.Cversion, stat.NumChildren}}, nil
	})
}

// runSequence creates sequential nodes, deletes most of them, and makes creates that fail and so must use no number.
func (w *worker) runSequence() {
	const prefix = "/" + sequenceObject + "/n-"
	for ; ; w.think() {
		var path string
		created := w.write(sequenceObject, Input{Kind: "create"}, func() (_ Output, err error) {
			if path, err = w.session.Create(prefix, nil, zk.FlagSequence, client.OpenACL); err != nil {
				return Output{}, err
			}
			return Output{Numbers: []int32{sequenceNumber(path)}}, nil
		})
		w.think()
		if w.random.IntN(4) == 0 {
			w.write(sequenceObject, Input{Kind: "failing-create"}, func() (Output, error) {
				return w.multi(&zk.CreateRequest{Path: prefix, Acl: client.OpenACL, Flags: zk.FlagSequence},
					&zk.CheckVersionRequest{Path: "/" + sequenceObject, Version: 1})
			})
		} else if len(created.Numbers) > 0 {
			w.write(sequenceObject, Input{Kind: "delete"}, func() (Output, error) { return Output{}, w.session.Delete(path, 0) })
		}
	}
}

func sequenceNumber(name string) int32 {
	number, err := strconv.ParseInt(name[max(0, len(name)-10):], 10, 32)
	if err != nil {
		log.Fatalf("the sequential node %q does not end in ten digits", name)
	}
	return int32(number)
}
