package main

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

const checkTimeout = 2 * time.Minute

// check prints a verdict for each object. For a violation it writes Porcupine's visualization beside the history.
func check(path string) (porcupine.CheckResult, error) {
	operations, err := readHistory(path)
	if err != nil {
		return porcupine.Unknown, err
	}
	objects := map[string][]*Operation{}
	for _, operation := range operations {
		objects[operation.Object] = append(objects[operation.Object], operation)
	}
	if len(objects) == 0 {
		return porcupine.Unknown, fmt.Errorf("%s has no operations", path)
	}
	verdict := porcupine.Ok
	for _, object := range slices.Sorted(maps.Keys(objects)) {
		history := objects[object]
		model, known := models[workloadOf(object)]
		if !known {
			return porcupine.Unknown, fmt.Errorf("%s: no model for the object %q", path, object)
		}
		result := porcupine.CheckOperationsTimeout(model, forPorcupine(history), checkTimeout)
		fmt.Printf("%-7s %-16s %d operations, %d with unknown outcome\n", result, object, len(history), countUnknown(history))
		if result != porcupine.Ok && verdict != porcupine.Illegal {
			verdict = result
		}
		if result == porcupine.Illegal {
			if err := explain(model, history, filepath.Join(filepath.Dir(path), object+".html")); err != nil {
				return verdict, err
			}
		}
	}
	return verdict, nil
}

func workloadOf(object string) string {
	workload, _, _ := strings.Cut(object, "-")
	return workload
}

func countUnknown(history []*Operation) (count int) {
	for _, operation := range history {
		if operation.Output.Unknown {
			count++
		}
	}
	return count
}

func forPorcupine(history []*Operation) []porcupine.Operation {
	converted := make([]porcupine.Operation, len(history))
	for i, o := range history {
		converted[i] = porcupine.Operation{ClientId: o.Client, Input: o.Input, Output: o.Output, Call: int64(o.Call), Return: int64(o.Return)}
	}
	return converted
}

// explain prints the end of the longest linearizable prefix, and the first operation to return that does not fit after it.
func explain(model porcupine.Model, history []*Operation, htmlPath string) error {
	_, info := porcupine.CheckOperationsVerbose(model, forPorcupine(history), checkTimeout)
	var longest []int
	for _, linearization := range info.PartialLinearizations()[0] {
		if len(linearization) > len(longest) {
			longest = linearization
		}
	}
	for _, index := range longest[max(0, len(longest)-4):] {
		fmt.Printf("          after       %s\n", history[index])
	}
	rest := slices.Clone(history)
	for _, index := range longest {
		rest[index] = nil
	}
	rest = slices.DeleteFunc(rest, func(o *Operation) bool { return o == nil })
	fmt.Printf("          impossible  %s\n", slices.MinFunc(rest, func(a, b *Operation) int { return cmp.Compare(a.Return, b.Return) }))
	return porcupine.VisualizePath(model, info, htmlPath)
}
