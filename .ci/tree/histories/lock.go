package main

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	"logd.ci/tree/client"
)

const (
	lockObject    = "lock"
	lockPath      = "/lock"
	guardedPath   = "/guarded"
	writesPerHold = 2
)

// lockControl is what the contenders share with the command loop.
type lockControl struct {
	pauseNextHolder atomic.Bool
	acquisitions    atomic.Int64
}

// runLock follows ZooKeeper's lock recipe. The fencing token is the czxid of the contender's node.
func (w *worker) runLock(control *lockControl) {
	for ; ; w.think() {
		begun := w.recorder.now()
		if name, token, ok := w.enqueue(); ok {
			if acquire := w.awaitTurn(name, token); acquire != nil {
				w.hold(control, lockPath+"/"+name, acquire, begun)
			}
		}
	}
}

func (w *worker) contenders() (names []string) {
	w.retry(func() (err error) {
		names, _, err = w.session.Children(lockPath)
		return err
	})
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(sequenceNumber(a), sequenceNumber(b)) })
	return names
}

// enqueue creates a contender's node. It looks the node up by its unique prefix, which also works if the answer was lost.
func (w *worker) enqueue() (name string, token int64, ok bool) {
	prefix := w.uniqueValue() + "-lock-"
	w.request(func() (Output, error) {
		_, err := w.session.Create(lockPath+"/"+prefix, nil, zk.FlagEphemeralSequential, client.OpenACL)
		return Output{}, err
	})
	names := w.contenders()
	index := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, prefix) })
	if index < 0 {
		return "", 0, false
	}
	var stat *zk.Stat
	output := w.retry(func() (err error) {
		_, stat, err = w.session.Get(lockPath + "/" + names[index])
		return err
	})
	if output.Error != "" {
		return "", 0, false
	}
	return names[index], stat.Czxid, true
}

// awaitTurn returns the read that showed the node to be the first, or nil if the session expired before.
func (w *worker) awaitTurn(name string, token int64) *Operation {
	for {
		call := w.recorder.now()
		names := w.contenders()
		position := slices.Index(names, name)
		if position < 0 {
			return nil
		}
		if position == 0 {
			return &Operation{w.id, lockObject, call, w.recorder.now(), Input{Kind: "acquire", Token: token}, Output{}}
		}
		var changed <-chan zk.Event
		output := w.retry(func() (err error) {
			_, _, changed, err = w.session.GetW(lockPath + "/" + names[position-1])
			return err
		})
		// There is no timeout: a lost notification stops the lock, which fails the run.
		if output.Error == "" {
			<-changed
		}
	}
}

// hold makes writes that the tree accepts only while the holder's node exists, and releases the lock.
//
// Expiry and deletion are one "release" in the history. It may begin when the holder asks for it, or a session timeout after
// the holder sent its last successful write. So a lock that passes on sooner is a violation.
func (w *worker) hold(control *lockControl, path string, acquire *Operation, enqueued time.Duration) {
	token := acquire.Input.Token
	release := w.recorder.add(&Operation{w.id, lockObject, enqueued + writerTimeout, never, Input{Kind: "release", Token: token}, Output{}})
	w.recorder.add(acquire)
	w.recorder.count("acquired", acquire.Call)
	acquisitions := control.acquisitions.Add(1)
	paused, lost := false, false
	for written := 0; written < writesPerHold && !lost; {
		if written > 0 && control.pauseNextHolder.CompareAndSwap(true, false) {
			paused = true
			w.session.WhileFrozen(func() {
				for control.acquisitions.Load() == acquisitions {
					w.think()
				}
			})
		}
		sent := w.recorder.now()
		output := w.write(lockObject, Input{Kind: "write", Token: token}, func() (Output, error) {
			return w.multi(&zk.CheckVersionRequest{Path: path, Version: -1}, &zk.SetDataRequest{Path: guardedPath, Version: -1})
		})
		if lost = output.Error != ""; !lost && !output.Unknown {
			written++
			w.recorder.update(func() { release.Call = sent + writerTimeout })
		}
		w.think()
	}
	if paused && lost {
		w.recorder.count("fenced", w.recorder.now())
	}
	if !lost {
		w.recorder.update(func() { release.Call = min(release.Call, w.recorder.now()) })
		for w.request(func() (Output, error) { return Output{}, w.session.Delete(path, -1) }).Unknown {
			w.think()
		}
	}
	w.recorder.update(func() {
		if release.Return = w.recorder.now(); release.Return < release.Call {
			release.Call, release.Output.Error = release.Return, "the session expired before its timeout"
		}
	})
}
