package main

import (
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"time"

	"github.com/go-zookeeper/zk"
	"logd.ci/tree/client"
)

const (
	meanThinkTime = 50 * time.Millisecond
	barrierPath   = "/barrier"
)

// worker is one client with one request in flight.
type worker struct {
	id       int
	session  *client.Session
	recorder *recorder
	random   *rand.Rand
	barrier  bool
	values   int
}

func (w *worker) think() {
	time.Sleep(time.Duration(w.random.Int64N(int64(2 * meanThinkTime))))
}

func (w *worker) uniqueValue() string {
	w.values++
	return fmt.Sprintf("%d.%d", w.id, w.values)
}

// request makes one request, and turns its error into an output.
func (w *worker) request(send func() (Output, error)) Output {
	output, err := send()
	switch {
	case err == nil:
	case errors.Is(err, zk.ErrBadVersion):
		output = Output{Error: badVersion}
	case errors.Is(err, zk.ErrNoNode):
		output = Output{Error: noNode}
	case isIndefinite(err):
		w.recorder.count("interrupted", w.recorder.now())
		return Output{Unknown: true}
	default:
		log.Fatalf("client %d got an error that no workload can cause: %v", w.id, err)
	}
	return output
}

func isIndefinite(err error) bool {
	var networkError net.Error
	// The library has no name for ConnectionLoss as a server's answer.
	return errors.Is(err, zk.ErrConnectionClosed) || errors.Is(err, zk.ErrSessionExpired) || errors.Is(err, zk.ErrSessionMoved) ||
		errors.As(err, &networkError) || err.Error() == "unknown error: -4"
}

// write records the operation before it sends it, so that a history that ends meanwhile has it as unknown.
func (w *worker) write(object string, input Input, send func() (Output, error)) Output {
	call := w.recorder.now()
	operation := w.recorder.add(&Operation{w.id, object, call, never, input, Output{Unknown: true}})
	output := w.request(send)
	if output.Unknown {
		// A client's requests are executed in order, also across connections, so its next answer ends the time in which the
		// write can take effect. Waiting for it also bounds the concurrent writes, in which checking is exponential.
		w.retry(func() error {
			_, _, err := w.session.Exists("/")
			return err
		})
	}
	w.recorder.update(func() { operation.Return, operation.Output = w.recorder.now(), output })
	if output.Error == "" && !output.Unknown {
		w.recorder.count(workloadOf(object), call)
	}
	return output
}

// query makes a read without recording it.
func (w *worker) query(send func() (Output, error)) Output {
	return w.request(func() (Output, error) {
		if w.barrier {
			if _, err := w.session.Set(barrierPath, nil, -1); err != nil {
				return Output{}, err
			}
		}
		return send()
	})
}

// retry repeats a read until it is answered.
func (w *worker) retry(send func() error) Output {
	for {
		if output := w.query(func() (Output, error) { return Output{}, send() }); !output.Unknown {
			return output
		}
	}
}

// read records a read if it is answered. One without an answer says nothing and changes nothing.
func (w *worker) read(object string, input Input, send func() (Output, error)) Output {
	call := w.recorder.now()
	output := w.query(send)
	if !output.Unknown {
		w.recorder.add(&Operation{w.id, object, call, w.recorder.now(), input, output})
		w.recorder.count("read", call)
	}
	return output
}
