package main

import (
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
)

const (
	badVersion = "BadVersion"
	noNode     = "NoNode"
	groupSize  = 3
)

// models has the sequential specification of each workload. An object's name starts with that of its workload.
var models = map[string]porcupine.Model{
	"register": model(applyToNodes),
	"multi":    model(applyToNodes),
	"sequence": model(applyToParent),
	"lock":     model(applyToLock),
}

// model makes a Porcupine model of a function that gives the next state and the only correct output. The initial state is
// the zero value. If the operation cannot happen in this state, the function returns false.
func model[State comparable](apply func(State, Input) (State, Output, bool)) porcupine.Model {
	nondeterministic := porcupine.NondeterministicModel{
		Init: func() []any {
			var initial State
			return []any{initial}
		},
		Step: func(state, input, output any) []any {
			next, expected, possible := apply(state.(State), input.(Input))
			switch actual := output.(Output); {
			case !possible:
				return nil
			case actual.Unknown:
				return []any{state, next}
			case actual.Error == expected.Error && actual.Value == expected.Value && slices.Equal(actual.Numbers, expected.Numbers):
				return []any{next}
			default:
				return nil
			}
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
	}
	return nondeterministic.ToModel()
}

type node struct {
	Value   string
	Version int32
}

// applyToNodes specifies getData ("read"), and setData and multi ("write"), whose steps all succeed or all fail.
func applyToNodes(nodes [groupSize]node, input Input) ([groupSize]node, Output, bool) {
	if input.Kind == "read" {
		return nodes, Output{Value: nodes[input.Node].Value, Numbers: []int32{nodes[input.Node].Version}}, true
	}
	next, output := nodes, Output{}
	for _, step := range input.Steps {
		version := next[step.Node].Version
		if step.Version != -1 && step.Version != version {
			return nodes, Output{Error: badVersion}, true
		}
		if step.Value != "" {
			next[step.Node] = node{step.Value, version + 1}
			output.Numbers = append(output.Numbers, version+1)
		}
	}
	return next, output, input.Kind == "write"
}

type parent struct{ Creates, Deletes int32 }

// applyToParent specifies sequential nodes: their number counts the creates, and the parent's cversion also the deletes.
func applyToParent(state parent, input Input) (parent, Output, bool) {
	switch input.Kind {
	case "create":
		return parent{state.Creates + 1, state.Deletes}, Output{Numbers: []int32{state.Creates}}, true
	case "failing-create":
		return state, Output{Error: badVersion}, true
	case "delete":
		return parent{state.Creates, state.Deletes + 1}, Output{}, true
	default:
		return state, Output{Numbers: []int32{state.Creates + state.Deletes, state.Creates - state.Deletes}}, input.Kind == "read"
	}
}

type lock struct {
	Token   int64 // of the latest holder
	Held    bool
	Version int32 // of the node that the lock guards
}

// applyToLock specifies a lock with fencing tokens: one holder at a time, growing tokens, and writes only by the holder.
func applyToLock(state lock, input Input) (lock, Output, bool) {
	holds := state.Held && state.Token == input.Token
	switch {
	case input.Kind == "acquire":
		return lock{input.Token, true, state.Version}, Output{}, !state.Held && input.Token > state.Token
	case input.Kind == "release":
		return lock{state.Token, false, state.Version}, Output{}, holds
	case holds:
		return lock{state.Token, true, state.Version + 1}, Output{Numbers: []int32{state.Version + 1}}, input.Kind == "write"
	default:
		return state, Output{Error: noNode}, input.Kind == "write"
	}
}
