package expression

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/expr-lang/expr/vm/runtime"
)

// These functions replace those of the library that calculate with the elements of lists, or whose
// time grows with the depth of a list times its length.

func makeRange(e *env, args []any) (any, error) {
	from, to, err := rangeOf(args[0], args[1])
	if err := cmp.Or(err, e.cost.allocate(int64(max(to-from+1, 0)))); err != nil {
		return nil, err
	}
	first, okFirst := fromInt64(int64(from)).(int)
	last, okLast := fromInt64(int64(to)).(int)
	if !okFirst || !okLast {
		return nil, errNumberTooLarge
	}
	return runtime.MakeRange(first, last), nil
}

func isList(v reflect.Value) bool { return v.Kind() == reflect.Slice || v.Kind() == reflect.Array }

// eachElement calls visit for the elements of a list.
func (c *cost) eachElement(list any, visit func(any) error) error {
	v := reflect.ValueOf(list)
	if !isList(v) {
		return fmt.Errorf("%s is not a list", describe(list))
	}
	for i := range v.Len() {
		if err := cmp.Or(c.step(), visit(v.Index(i).Interface())); err != nil {
			return err
		}
	}
	return nil
}

// eachLeaf calls visit for the elements of a list and of the lists in it.
func (e *env) eachLeaf(list any, visit func(any) error) error {
	if err := e.cost.walk(list); err != nil {
		return err
	}
	var descend func(v any) error
	descend = func(v any) error {
		if isList(reflect.ValueOf(v)) {
			return e.cost.eachElement(v, descend)
		}
		return visit(v)
	}
	return e.cost.eachElement(list, descend)
}

// collect returns a function that appends to a list, within the limit of memory.
func (e *env) collect(list *[]any) func(any) error {
	return func(v any) error {
		*list = append(*list, v)
		return e.cost.allocate(1)
	}
}

func flatten(e *env, args []any) (any, error) {
	list := []any{}
	err := e.eachLeaf(args[0], e.collect(&list))
	return list, err
}

func sum(e *env, args []any) (any, error) {
	var total any = 0
	err := e.cost.eachElement(args[0], func(v any) (err error) {
		total, err = addition.apply(v, total)
		return err
	})
	return total, err
}

// eachNumber calls visit for the arguments of a function, and for the numbers in those that are
// lists.
func (e *env) eachNumber(name string, args []any, visit func(any) error) error {
	return e.eachLeaf(args, func(v any) error {
		n, err := numberArgument(name, v)
		if err != nil {
			return err
		}
		return visit(n)
	})
}

// extreme returns max for the order 1, and min for -1.
func extreme(name string, wanted int) function {
	return func(e *env, args []any) (best any, err error) {
		if len(args) == 1 && !isList(reflect.ValueOf(args[0])) {
			return args[0], nil
		}
		err = e.eachNumber(name, args, func(n any) error {
			if best == nil {
				best = n
			}
			order, err := compare(n, best)
			if order == wanted {
				best = n
			}
			return err
		})
		return best, err
	}
}

func mean(e *env, args []any) (any, error) {
	var total any = 0
	count := 0
	err := e.eachNumber("mean", args, func(n any) (err error) {
		count++
		total, err = addition.apply(total, n)
		return err
	})
	if err != nil {
		return nil, err
	}
	return division.apply(total, max(count, 1))
}

func median(e *env, args []any) (any, error) {
	var list []any
	if err := e.eachNumber("median", args, e.collect(&list)); err != nil {
		return nil, err
	}
	if err := e.sort(list, nil, func(v any) any { return v }); err != nil {
		return nil, err
	}
	if len(list) > 2 {
		list = list[(len(list)-1)/2 : len(list)/2+1]
	}
	return mean(e, list)
}

func sortList(e *env, args []any) (any, error) {
	n, err := perElement(1)(&e.cost, args[:1])
	if err := cmp.Or(err, e.cost.allocate(n)); err != nil {
		return nil, err
	}
	list := make([]any, 0, n)
	err = e.cost.eachElement(args[0], func(v any) error {
		list = append(list, v)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return list, e.sort(list, args[1:], func(v any) any { return v })
}

// sortPairs is sortBy. The patcher gives it a new list of pairs, each with an element and its key.
func sortPairs(e *env, args []any) (any, error) {
	part := func(pair any, i int) any {
		both, _ := pair.([]any)
		return both[i]
	}
	list, _ := args[0].([]any)
	err := e.sort(list, args[1:], func(pair any) any { return part(pair, 1) })
	for i, pair := range list {
		list[i] = part(pair, 0)
	}
	return list, err
}

// sort sorts a list by keys, within the time of a loop. order is empty, or has "asc" or "desc".
func (e *env) sort(list, order []any, key func(any) any) (err error) {
	direction := 1
	switch {
	case len(order) == 0 || order[0] == "asc":
	case order[0] == "desc":
		direction = -1
	default:
		return errors.New(`the order must be "asc" or "desc"`)
	}
	slices.SortFunc(list, func(a, b any) (result int) {
		err = cmp.Or(err, e.cost.step())
		if err != nil {
			return 0 // so the sorting ends soon
		}
		textA, okA := key(a).(string)
		textB, okB := key(b).(string)
		if okA && okB {
			return direction * strings.Compare(textA, textB)
		}
		result, err = compare(key(a), key(b))
		return direction * result
	})
	return err
}
