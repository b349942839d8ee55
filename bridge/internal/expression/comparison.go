package expression

import (
	"cmp"
	"reflect"

	"github.com/expr-lang/expr/vm/runtime"
)

// The library compares an int with a float64 after rounding it, and knows no decimal.

// finiteNumbers returns both values as results of asNumber, if they are finite numbers.
func finiteNumbers(left, right any) (a, b any, ok bool) {
	a, okA := asNumber(left)
	b, okB := asNumber(right)
	return a, b, okA && okB && isFinite(a) && isFinite(b)
}

// comparison returns one of < <= > and >=. others is the library's.
func comparison(holds func(order int) bool, others func(a, b any) bool) function {
	return func(_ *env, args []any) (any, error) {
		a, b, ok := finiteNumbers(args[0], args[1])
		if !ok {
			return others(args[0], args[1]), nil
		}
		order, err := compareNumbers(a, b)
		return holds(order), err
	}
}

// compare orders numbers, texts, times and durations, as cmp.Compare does.
func compare(left, right any) (int, error) {
	switch a, b, ok := finiteNumbers(left, right); {
	case ok:
		return compareNumbers(a, b)
	case runtime.Less(left, right):
		return -1, nil
	case runtime.More(left, right):
		return 1, nil
	}
	return 0, nil
}

func equals(e *env, args []any) (any, error) {
	if err := e.cost.walk(args[0]); err != nil {
		return nil, err
	}
	return equal(args[0], args[1])
}

// equal takes at most as long as it takes to go through left.
func equal(left, right any) (bool, error) {
	if a, b, ok := finiteNumbers(left, right); ok {
		order, err := compareNumbers(a, b)
		return order == 0, err
	}
	switch a := left.(type) {
	case []any:
		if b, ok := right.([]any); ok && len(a) == len(b) {
			for i := range a {
				if same, err := equal(a[i], b[i]); !same || err != nil {
					return false, err
				}
			}
			return true, nil
		}
	case map[string]any:
		if b, ok := right.(map[string]any); ok && len(a) == len(b) {
			for key, v := range a {
				other, has := b[key]
				if same, err := equal(v, other); !has || !same || err != nil {
					return false, err
				}
			}
			return true, nil
		}
	}
	return runtime.Equal(left, right), nil
}

func isIn(e *env, args []any) (any, error) {
	list := reflect.ValueOf(args[1])
	if list.Kind() != reflect.Slice {
		return runtime.In(args[0], args[1]), nil
	}
	for i := range list.Len() {
		// It is the element that is measured, so that each part of the list counts once.
		element := list.Index(i).Interface()
		if err := e.cost.walk(element); err != nil {
			return nil, err
		}
		if same, err := equal(element, args[0]); same || err != nil {
			return same, err
		}
	}
	return false, nil
}

// isInRange is "value in from..to" without the list.
func isInRange(_ *env, args []any) (any, error) {
	from, to, err := rangeOf(args[1], args[2])
	n, isNumber := asNumber(args[0])
	f, isSmall := small(n)
	return isNumber && isSmall && f == float64(int64(f)) && from <= f && f <= to, err
}

// rangeOf returns the ends of a range, which are whole and below floatLimit.
func rangeOf(first, last any) (from, to float64, err error) {
	a, errA := numberArgument("..", first)
	b, errB := numberArgument("..", last)
	if err := cmp.Or(errA, errB); err != nil {
		return 0, 0, err
	}
	from, smallA := small(a)
	to, smallB := small(b)
	if !smallA || !smallB {
		return 0, 0, errNumberTooLarge
	}
	return float64(int64(from)), float64(int64(to)), nil
}
