package main

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

var unknown = Output{Unknown: true}

func at(call, end time.Duration, input Input, output Output) *Operation {
	return &Operation{Call: call, Return: end, Input: input, Output: output}
}

func numbers(values ...int32) Output { return Output{Numbers: values} }
func holds(value string, version int32) Output {
	return Output{Value: value, Numbers: []int32{version}}
}
func write(steps ...Step) Input           { return Input{Kind: "write", Steps: steps} }
func read(node int) Input                 { return Input{Kind: "read", Node: node} }
func with(kind string, token int64) Input { return Input{Kind: kind, Token: token} }

func TestModels(t *testing.T) {
	setA, setBoth := write(Step{0, -1, "a"}), write(Step{0, -1, "a"}, Step{1, 0, "b"})
	create := Input{Kind: "create"}
	first := at(0, 1, with("acquire", 5), Output{})
	for _, test := range []struct {
		name, workload string
		linearizable   bool
		history        []*Operation
	}{
		{"a read during a write sees the old value", "register", true, []*Operation{at(0, 3, setA, numbers(1)), at(1, 2, read(0), holds("", 0))}},
		{"a stale read", "register", false, []*Operation{at(0, 1, setA, numbers(1)), at(2, 3, read(0), holds("", 0))}},
		{"two compare-and-sets of one version", "register", false,
			[]*Operation{at(0, 3, write(Step{0, 0, "a"}), numbers(1)), at(1, 2, write(Step{0, 0, "b"}), numbers(2))}},
		{"a matching version is refused", "register", false, []*Operation{at(0, 1, write(Step{0, 0, "a"}), Output{Error: badVersion})}},
		{"an unknown write never happens", "register", true, []*Operation{at(0, 1, setA, unknown), at(2, 3, read(0), holds("", 0))}},
		{"an unknown write happens late", "register", true,
			[]*Operation{at(0, never, setA, unknown), at(2, 3, read(0), holds("", 0)), at(4, 5, read(0), holds("a", 1))}},
		{"an unknown write happens after its client's next answer", "register", false,
			[]*Operation{at(0, 1, setA, unknown), at(2, 3, read(0), holds("", 0)), at(4, 5, read(0), holds("a", 1))}},
		{"an unknown write is seen and then lost", "register", false,
			[]*Operation{at(0, never, setA, unknown), at(2, 3, read(0), holds("a", 1)), at(4, 5, read(0), holds("", 0))}},
		{"an unknown write happens twice", "register", false, []*Operation{at(0, never, setA, unknown), at(2, 3, read(0), holds("a", 2))}},

		{"a whole multi", "multi", true, []*Operation{at(0, never, setBoth, unknown), at(1, 2, read(0), holds("a", 1)), at(3, 4, read(1), holds("b", 1))}},
		{"half a multi", "multi", false, []*Operation{at(0, never, setBoth, unknown), at(1, 2, read(0), holds("a", 1)), at(3, 4, read(1), holds("", 0))}},
		{"a failed multi leaves a write", "multi", false,
			[]*Operation{at(0, 1, write(Step{0, -1, "a"}, Step{1, 7, ""}), Output{Error: badVersion}), at(2, 3, read(0), holds("a", 1))}},

		{"an unknown create explains a gap", "sequence", true, []*Operation{at(0, 1, create, unknown), at(2, 3, create, numbers(1))}},
		{"a number is used twice", "sequence", false, []*Operation{at(0, 3, create, numbers(0)), at(1, 2, create, numbers(0))}},
		{"a failed multi uses a number", "sequence", false,
			[]*Operation{at(0, 1, Input{Kind: "failing-create"}, Output{Error: badVersion}), at(2, 3, create, numbers(1))}},

		{"an expired holder is fenced", "lock", true, []*Operation{first, at(2, 9, with("release", 5), Output{}),
			at(3, 4, with("acquire", 6), Output{}), at(5, 6, with("write", 5), Output{Error: noNode}), at(5, 6, with("write", 6), numbers(1))}},
		{"an expired holder writes", "lock", false,
			[]*Operation{first, at(2, 9, with("release", 5), Output{}), at(3, 4, with("acquire", 6), Output{}), at(5, 6, with("write", 5), numbers(1))}},
		{"a lock passes on before its session can expire", "lock", false,
			[]*Operation{first, at(5, 9, with("release", 5), Output{}), at(3, 4, with("acquire", 6), Output{})}},
		{"a token goes back", "lock", false, []*Operation{first, at(2, 3, with("release", 5), Output{}), at(4, 5, with("acquire", 4), Output{})}},
	} {
		if got := porcupine.CheckOperations(models[test.workload], forPorcupine(test.history)); got != test.linearizable {
			t.Errorf("%s: linearizable is %v, expected %v", test.name, got, test.linearizable)
		}
	}
}
