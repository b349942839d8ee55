package expression

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"time"

	"github.com/expr-lang/expr/vm/runtime"
)

// The library calculates with int and float64, which overflow and round without an error. These
// operators give whole numbers exactly. They round only a fraction, to the digits of a float64, and
// fail if that would change a whole number of the message before its point.

var (
	errDivisionByZero = errors.New("division by zero")
	errInexact        = errors.New("the result cannot be exact, because it is a fraction with more than 15 digits before its point")
)

// operation is one of + - * and /.
type operation struct {
	float   func(x, y float64) float64
	exact   func(z, x, y *big.Rat) *big.Rat
	others  func(a, b any) any // for what is no number
	divides bool
}

var (
	addition = &operation{
		float: func(x, y float64) float64 { return x + y }, exact: (*big.Rat).Add,
		others: runtime.Add,
	}
	subtraction = &operation{
		float: func(x, y float64) float64 { return x - y }, exact: (*big.Rat).Sub,
		others: runtime.Subtract,
	}
	multiplication = &operation{
		float: func(x, y float64) float64 { return x * y }, exact: (*big.Rat).Mul,
		others: runtime.Multiply,
	}
	division = &operation{
		float: func(x, y float64) float64 { return x / y }, exact: (*big.Rat).Quo,
		others: func(a, b any) any { return runtime.Divide(a, b) }, divides: true,
	}
)

func (o *operation) call(_ *env, args []any) (any, error) { return o.apply(args[0], args[1]) }

func (o *operation) apply(left, right any) (any, error) {
	a, okA := asNumber(left)
	b, okB := asNumber(right)
	if !okA || !okB {
		return o.others(left, right), nil
	}
	whole := isWhole(a) && isWhole(b) && !o.divides
	x, smallA := small(a)
	y, smallB := small(b)
	switch result := o.float(x, y); {
	case !smallA || !smallB || !(math.Abs(result) < floatLimit):
	case whole:
		return fromInt64(int64(result)), nil
	default:
		return result, nil
	}
	if !isFinite(a) || !isFinite(b) {
		return o.float(nearest(a), nearest(b)), nil
	}
	p, q, err := rationals(a, b)
	switch {
	case err != nil:
		return nil, err
	case o.divides && q.Sign() == 0:
		return nil, errDivisionByZero
	case whole:
		return fromBig(o.exact(p, p, q).Num())
	}
	return fraction(o.exact(p, p, q), a, b)
}

// maxPlaces is the number of decimal places up to which a fraction is kept exactly.
const maxPlaces = 40

// fraction returns the result of an operation on a and b that need not be whole.
func fraction(r *big.Rat, a, b any) (any, error) {
	f, _ := r.Float64()
	if places, ends := r.FloatPrec(); ends && places <= maxPlaces && isFinite(f) {
		return parseFraction(r.FloatString(places)), nil
	}
	return rounded(f, a, b)
}

// rounded returns the rounded result of an operation on a and b, if it may be rounded.
func rounded(f float64, a, b any) (any, error) {
	switch {
	case math.IsInf(f, 0):
		return nil, errNumberTooLarge
	case math.Abs(f) >= floatLimit && (isWide(a) || isWide(b)):
		return nil, errInexact
	}
	return f, nil
}

// isWide reports whether a number has more digits before its point than a float64 calculates with.
func isWide(n any) bool {
	_, isFloat := n.(float64)
	return !isFloat && math.Abs(nearest(n)) >= floatLimit
}

func add(e *env, args []any) (any, error) {
	a, textA := args[0].(string)
	b, textB := args[1].(string)
	if !textA || !textB {
		return addition.apply(args[0], args[1])
	}
	if err := e.cost.allocate(int64(len(a)) + int64(len(b))); err != nil {
		return nil, err
	}
	return a + b, nil
}

func multiply(_ *env, args []any) (any, error) {
	for i, v := range args {
		d, isDuration := v.(time.Duration)
		n, _ := asNumber(args[1-i])
		if !isDuration || !isWhole(n) {
			continue
		}
		product, err := bigInt(n)
		if err != nil || !product.Mul(product, big.NewInt(int64(d))).IsInt64() {
			return nil, errors.New("the duration is too large; it may have 292 years")
		}
		return time.Duration(product.Int64()), nil
	}
	return multiplication.apply(args[0], args[1])
}

func negate(_ *env, args []any) (any, error) {
	switch n, ok := asNumber(args[0]); {
	case !ok:
		return runtime.Negate(n), nil
	case isWhole(n):
		return subtraction.apply(0, n)
	default:
		return multiplication.apply(-1.0, n)
	}
}

// bigInt returns a value that must be a whole number.
func bigInt(v any) (*big.Int, error) {
	n, _ := asNumber(v)
	if !isWhole(n) {
		return nil, fmt.Errorf("%s is no whole number", describe(v))
	}
	r, err := rational(n)
	if err != nil {
		return nil, err
	}
	return r.Num(), nil
}

// onWholeNumbers returns a function of two whole numbers.
func onWholeNumbers(calculate func(x, y *big.Int) (*big.Int, error)) function {
	return func(_ *env, args []any) (any, error) {
		x, err := bigInt(args[0])
		if err != nil {
			return nil, err
		}
		y, err := bigInt(args[1])
		if err != nil {
			return nil, err
		}
		z, err := calculate(x, y)
		if err != nil {
			return nil, err
		}
		return fromBig(z)
	}
}

func remainder(e *env, args []any) (any, error) {
	x, okX := args[0].(int)
	y, okY := args[1].(int)
	if okX && okY && y != 0 {
		return x % y, nil
	}
	return longRemainder(e, args)
}

var longRemainder = onWholeNumbers(func(x, y *big.Int) (*big.Int, error) {
	if y.Sign() == 0 {
		return nil, errDivisionByZero
	}
	return x.Rem(x, y), nil
})

func bitwise(method func(z, x, y *big.Int) *big.Int) function {
	return onWholeNumbers(func(x, y *big.Int) (*big.Int, error) { return method(x, x, y), nil })
}

func shift(method func(z, x *big.Int, n uint) *big.Int) function {
	return onWholeNumbers(func(x, y *big.Int) (*big.Int, error) {
		if !y.IsUint64() || y.Uint64() > maxBits {
			return nil, fmt.Errorf("a shift must be from 0 to %d bits", maxBits)
		}
		return method(x, x, uint(y.Uint64())), nil
	})
}

// unsignedShift takes a negative number for its 64 bits.
func unsignedShift(z, x *big.Int, n uint) *big.Int {
	if x.Sign() < 0 {
		x = new(big.Int).And(x, new(big.Int).SetUint64(math.MaxUint64))
	}
	return z.Rsh(x, n)
}

func power(_ *env, args []any) (any, error) {
	a, okA := asNumber(args[0])
	b, okB := asNumber(args[1])
	if !okA || !okB {
		return runtime.Exponent(args[0], args[1]), nil
	}
	f := math.Pow(nearest(a), nearest(b))
	exponent, _ := b.(int)
	if !isWhole(a) || exponent <= 0 || math.Abs(f) < floatLimit || !isFinite(f) {
		return rounded(f, a, b)
	}
	base, err := bigInt(a)
	if err != nil {
		return nil, err
	}
	return fromBig(base.Exp(base, big.NewInt(int64(exponent)), nil))
}

func numberArgument(name string, v any) (any, error) {
	n, ok := asNumber(v)
	if !ok {
		return nil, fmt.Errorf("invalid argument for %s (type %T)", name, v)
	}
	return n, nil
}

func abs(e *env, args []any) (any, error) {
	n, err := numberArgument("abs", args[0])
	if err != nil || !math.Signbit(nearest(n)) {
		return n, err
	}
	return negate(e, args)
}

// rounding returns ceil, floor or round. As in the library, the result is a float64 if possible.
func rounding(name string, round func(float64) float64) function {
	return func(_ *env, args []any) (any, error) {
		n, err := numberArgument(name, args[0])
		if err != nil {
			return nil, err
		}
		if _, isFloat := n.(float64); isFloat {
			return round(nearest(n)), nil
		}
		whole, err := roundExactly(n, round)
		if err != nil {
			return nil, err
		}
		return parseFraction(whole.String()), nil
	}
}

// roundExactly rounds a number of any length in the way in which round rounds a float64.
func roundExactly(n any, round func(float64) float64) (*big.Int, error) {
	r, err := rational(n)
	if err != nil {
		return nil, err
	}
	whole, rest := new(big.Int).QuoRem(r.Num(), r.Denom(), new(big.Int))
	// The rest becomes a quarter, a half or three quarters, which are rounded like it.
	sign := float64(rest.Sign())
	quarters := float64(2 + rest.Lsh(rest, 1).CmpAbs(r.Denom()))
	return whole.Add(whole, big.NewInt(int64(round(sign*quarters/4)))), nil
}

func toInt(_ *env, args []any) (any, error) {
	switch v := args[0].(type) {
	case time.Duration:
		return fromInt64(int64(v)), nil
	case time.Month:
		return int(v), nil
	case time.Weekday:
		return int(v), nil
	case string:
		if len(v) <= maxDigits {
			if n, ok := new(big.Int).SetString(v, 10); ok {
				return fromBig(n)
			}
		}
		return nil, fmt.Errorf("int: %s is no whole number", describe(v))
	}
	n, err := numberArgument("int", args[0])
	if err != nil || isWhole(n) {
		return n, err
	}
	if f, ok := small(n); ok {
		return fromInt64(int64(f)), nil
	}
	whole, err := roundExactly(n, math.Trunc)
	if err != nil {
		return nil, err
	}
	return fromBig(whole)
}

// toFloat rounds a long fraction. A number with too many digits before its point stays exact.
func toFloat(_ *env, args []any) (any, error) {
	n := args[0]
	if text, ok := n.(string); ok {
		f, err := strconv.ParseFloat(text[:min(len(text), maxDigits)], 64)
		if err != nil || len(text) > maxDigits {
			return nil, fmt.Errorf("float: %s is not a number", describe(text))
		}
		if math.Abs(f) < floatLimit || !isFinite(f) {
			return f, nil
		}
		n = decimal{text}
	}
	n, err := numberArgument("float", n)
	if err != nil {
		return nil, err
	}
	if !isWide(n) {
		return nearest(n), nil
	}
	r, err := rational(n)
	if err != nil {
		return nil, err
	}
	return fraction(r, n, n)
}
