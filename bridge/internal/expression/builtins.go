package expression

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/vm/runtime"
)

// function replaces a function or an operator of the library. The compiler has checked the number
// of the arguments. The library turns a panic, such as that for a wrong type, into an error.
type function func(e *env, args []any) (any, error)

// unchanged are the functions of the library that an expression uses as they are. They allocate
// nothing, or are loops whose turns count. A function that is neither here nor in replaced is not
// available. That is only uniq, whose time grows with the square of the length.
var unchanged = strings.Fields(`all none any one filter map find findIndex findLast findLastIndex
	count groupBy reduce len trimPrefix trimSuffix indexOf lastIndexOf hasPrefix hasSuffix now first
	last get take`)

// replaced has the other functions and the operators by their names.
var replaced = map[string]function{
	"+": add, "-": subtraction.call, "*": multiply, "/": division.call, "**": power, "^": power,
	"%": remainder, "..": makeRange, "==": equals, "in": isIn,
	"<":  comparison(func(order int) bool { return order < 0 }, runtime.Less),
	"<=": comparison(func(order int) bool { return order <= 0 }, runtime.LessOrEqual),
	">":  comparison(func(order int) bool { return order > 0 }, runtime.More),
	">=": comparison(func(order int) bool { return order >= 0 }, runtime.MoreOrEqual),

	"int": toInt, "float": toFloat, "abs": abs, "log2": log2, "type": typeOf,
	"ceil": rounding("ceil", math.Ceil), "floor": rounding("floor", math.Floor),
	"round":  rounding("round", math.Round),
	"bitand": bitwise((*big.Int).And), "bitor": bitwise((*big.Int).Or),
	"bitxor": bitwise((*big.Int).Xor), "bitnand": bitwise((*big.Int).AndNot), "bitnot": bitNot,
	"bitshl": shift((*big.Int).Lsh), "bitshr": shift((*big.Int).Rsh), "bitushr": shift(unsignedShift),

	"sum": sum, "max": extreme("max", 1), "min": extreme("min", -1), "mean": mean, "median": median,
	"sort": sortList, "sortBy": sortPairs, "flatten": flatten, "fromJSON": fromJSON,

	"split": limited("split", splitSize), "splitAfter": limited("splitAfter", splitSize),
	"upper": limited("upper", caseSize), "lower": limited("lower", caseSize),
	"replace": limited("replace", replaceSize), "repeat": limited("repeat", repeatSize),
	"join": limited("join", joinSize), "string": limited("string", stringSize),
	"toJSON": limited("toJSON", jsonSize), "toBase64": limited("toBase64", toBase64Size),
	"fromBase64": limited("fromBase64", fromBase64Size),
	"keys":       limited("keys", keysSize), "values": limited("values", perElement(1)),
	"reverse": limited("reverse", perElement(1)), "concat": limited("concat", perElement(1)),
	"toPairs": limited("toPairs", perElement(3)), "fromPairs": limited("fromPairs", fromPairsSize),
	"merge": limited("merge", perElement(entryCost)),
	"trim":  limited("trim", shortFrom(1)), "date": limited("date", shortFrom(0)),
	"duration": limited("duration", shortFrom(0)), "timezone": limited("timezone", shortFrom(0)),
}

// size returns how many bytes or elements a function is about to make.
type size func(c *cost, args []any) (int64, error)

// limited returns a function of the library that runs only if there is memory for its result.
func limited(name string, sizeOf size) function {
	f := builtin.Builtins[builtin.Index[name]]
	return func(e *env, args []any) (any, error) {
		n, err := sizeOf(&e.cost, args)
		if err := cmp.Or(err, e.cost.allocate(n)); err != nil {
			return nil, err
		}
		switch {
		case f.Fast != nil:
			return f.Fast(args[0]), nil
		case f.Func != nil:
			return f.Func(args...)
		}
		result, _, err := f.Safe(math.MaxInt32, args...)
		return result, err
	}
}

// textAt returns an argument that is a text, and otherwise "". The function itself then refuses it.
func textAt(args []any, i int) string {
	if i >= len(args) {
		return ""
	}
	text, _ := args[i].(string)
	return text
}

func lengthAt(args []any, i int) int64 { return int64(len(textAt(args, i))) }

// atMost applies the optional argument that limits a count, unless it is negative.
func atMost(count int, args []any, i int) int64 {
	if i < len(args) && runtime.ToInt(args[i]) >= 0 {
		count = min(count, runtime.ToInt(args[i]))
	}
	return int64(count)
}

func splitSize(_ *cost, args []any) (int64, error) {
	return atMost(strings.Count(textAt(args, 0), textAt(args, 1))+1, args, 2), nil
}

func caseSize(_ *cost, args []any) (int64, error) {
	if !utf8.ValidString(textAt(args, 0)) {
		return 0, errInvalidUTF8
	}
	return lengthAt(args, 0), nil
}

func replaceSize(_ *cost, args []any) (int64, error) {
	count := atMost(strings.Count(textAt(args, 0), textAt(args, 1)), args, 3)
	if count == 0 {
		return 0, nil
	}
	return lengthAt(args, 0) + count*(lengthAt(args, 2)-lengthAt(args, 1)), nil
}

func repeatSize(_ *cost, args []any) (int64, error) {
	return lengthAt(args, 0) * min(int64(runtime.ToInt(args[1])), maxMemory+1), nil
}

func joinSize(c *cost, args []any) (n int64, err error) {
	err = c.eachElement(args[0], func(v any) error {
		text, _ := v.(string)
		n += int64(len(text)) + max(lengthAt(args, 1), 1)
		return nil
	})
	return n, err
}

func stringSize(c *cost, args []any) (int64, error) {
	if text, ok := args[0].(string); ok {
		return int64(len(text)), nil
	}
	return c.measure(args[0], 0)
}

func jsonSize(c *cost, args []any) (int64, error) {
	n, err := c.measure(args[0], 2)
	if err == nil && !isValidUTF8(reflect.ValueOf(args[0])) {
		return 0, errInvalidUTF8
	}
	return n, err
}

func toBase64Size(_ *cost, args []any) (int64, error) {
	return int64(base64.StdEncoding.EncodedLen(len(textAt(args, 0)))), nil
}

func fromBase64Size(_ *cost, args []any) (int64, error) {
	return int64(base64.StdEncoding.DecodedLen(len(textAt(args, 0)))), nil
}

// perElement is the size of a result that takes so much for each element of the arguments.
func perElement(each int64) size {
	return func(_ *cost, args []any) (n int64, _ error) {
		for _, arg := range args {
			if v := reflect.ValueOf(arg); isList(v) || v.Kind() == reflect.Map {
				n += each * int64(v.Len())
			}
		}
		return n, nil
	}
}

// keysSize also refuses keys that the decoder of JSON has changed.
func keysSize(c *cost, args []any) (int64, error) {
	object, _ := args[0].(map[string]any)
	for key, v := range object {
		if _, invalid := v.(invalidUTF8); invalid && strings.Contains(key, "\ufffd") {
			return 0, errInvalidUTF8
		}
	}
	return perElement(1)(c, args)
}

// fromPairsSize also measures the list, because the error for a wrong pair has all of that.
func fromPairsSize(c *cost, args []any) (int64, error) {
	n, err := perElement(entryCost)(c, args)
	return mapCost + n, cmp.Or(err, c.walk(args[0]))
}

// maxShort is the length of a date, a layout, a duration, a time zone and the characters to trim.
// Their functions copy them into errors, or go through them many times.
const maxShort = 256

// shortFrom refuses long texts among the arguments from an index on.
func shortFrom(first int) size {
	return func(_ *cost, args []any) (int64, error) {
		for i := first; i < len(args); i++ {
			if text := textAt(args, i); len(text) > maxShort {
				return 0, fmt.Errorf("%s has more than %d bytes", describe(text), maxShort)
			}
		}
		return 0, nil
	}
}

func log2(e *env, args []any) (any, error) {
	n, err := toFloat(e, args)
	return math.Log2(nearest(n)), err
}

func bitNot(_ *env, args []any) (any, error) {
	n, err := bigInt(args[0])
	if err != nil {
		return nil, err
	}
	return fromBig(n.Not(n))
}

func typeOf(_ *env, args []any) (any, error) {
	switch v := args[0].(type) {
	case decimal:
		if v.isWhole() {
			return "int", nil
		}
		return "float", nil
	case invalidUTF8:
		return "string", nil
	}
	return builtin.Type(args[0]), nil
}
