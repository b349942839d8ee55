package expression

import (
	"cmp"
	"errors"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// A number is an int or a float64 if that holds it exactly, and otherwise a decimal. A float64
// stands for the shortest digits that give it, because these are what is written: 0.1 is exact.

// decimal is a number that neither an int nor a float64 holds, in the syntax of JSON.
type decimal struct{ text string }

// String implements fmt.Stringer.
func (d decimal) String() string { return d.text }

// MarshalJSON implements json.Marshaler.
func (d decimal) MarshalJSON() ([]byte, error) { return []byte(d.text), nil }

func (d decimal) isWhole() bool { return !strings.ContainsAny(d.text, ".eE") }

const (
	// floatLimit is the magnitude from which a float64 lacks whole numbers.
	floatLimit = 1 << 53
	// maxDigits limits the text and the exponent of an operand, and maxBits a result. Longer
	// numbers can only be copied.
	maxDigits = 400
	maxBits   = 1024
)

var errNumberTooLarge = errors.New("a number is too large or too long to calculate with")

// parseNumber returns the number for a text in the syntax of JSON.
func parseNumber(text string) any {
	if strings.ContainsAny(text, ".eE") {
		return parseFraction(text)
	}
	if n, err := strconv.Atoi(text); err == nil {
		return n
	}
	return decimal{text}
}

// parseFraction is parseNumber for a result that is a float64 if possible.
func parseFraction(text string) any {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return decimal{text}
	}
	const alwaysExact = 15 // digits
	if len(text) <= alwaysExact && math.Abs(f) > 1e-300 ||
		significant(text) == significant(strconv.FormatFloat(f, 'e', -1, 64)) {
		return f
	}
	// A whole number is written without a point, so that a column of integers takes it.
	if magnitude := math.Abs(f); magnitude >= floatLimit && magnitude < 1e40 {
		if r, err := rational(decimal{text}); err == nil && r.IsInt() {
			return parseNumber(r.Num().String())
		}
	}
	return decimal{text}
}

// significant returns the digits of a number without the zeros at both ends.
func significant(text string) string {
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		text = text[:i]
	}
	return strings.Trim(strings.Replace(text, ".", "", 1), "-0")
}

func fromInt64(n int64) any {
	if int64(int(n)) == n {
		return int(n)
	}
	return decimal{strconv.FormatInt(n, 10)}
}

func fromBig(n *big.Int) (any, error) {
	if n.BitLen() > maxBits {
		return nil, errNumberTooLarge
	}
	return parseNumber(n.String()), nil
}

// asNumber returns v as an int, a float64 or a decimal. Methods of times return int64, and an
// element of a text is a byte.
func asNumber(v any) (n any, ok bool) {
	switch n := v.(type) {
	case int, float64, decimal:
		return v, true
	case int64:
		return fromInt64(n), true
	case byte:
		return int(n), true
	}
	return v, false
}

// isWhole reports whether a result of asNumber has the type of whole numbers.
func isWhole(n any) bool {
	d, isDecimal := n.(decimal)
	_, isInt := n.(int)
	return isInt || isDecimal && d.isWhole()
}

// nearest returns the float64 that is nearest to a result of asNumber.
func nearest(n any) float64 {
	switch n := n.(type) {
	case int:
		return float64(n)
	case decimal:
		f, _ := strconv.ParseFloat(n.text, 64) // infinite if it is too large
		return f
	}
	f, _ := n.(float64)
	return f
}

// small returns a result of asNumber as a float64, if that loses nothing and is below floatLimit.
func small(n any) (f float64, ok bool) {
	if d, isDecimal := n.(decimal); isDecimal && !d.isWhole() {
		return 0, false
	}
	f = nearest(n)
	return f, math.Abs(f) < floatLimit
}

// isFinite is false for the infinities and for NaN, which float("NaN") and log2(0) give.
func isFinite(n any) bool {
	f, isFloat := n.(float64)
	return !isFloat || !math.IsInf(f, 0) && !math.IsNaN(f)
}

// rational returns the exact value of a result of asNumber.
func rational(n any) (*big.Rat, error) {
	var text string
	switch n := n.(type) {
	case int:
		return big.NewRat(int64(n), 1), nil
	case float64:
		text = strconv.FormatFloat(n, 'e', -1, 64)
	case decimal:
		text = n.text
	}
	if len(text) > maxDigits {
		return nil, errNumberTooLarge
	}
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		exponent, err := strconv.Atoi(text[i+1:])
		if err != nil || exponent > maxDigits || exponent < -maxDigits {
			return nil, errNumberTooLarge
		}
	}
	r, ok := new(big.Rat).SetString(text)
	if !ok {
		return nil, errNumberTooLarge
	}
	return r, nil
}

func rationals(a, b any) (x, y *big.Rat, err error) {
	x, errA := rational(a)
	y, errB := rational(b)
	return x, y, cmp.Or(errA, errB)
}

// compareNumbers compares two finite results of asNumber, as cmp.Compare does.
func compareNumbers(a, b any) (int, error) {
	f, g := nearest(a), nearest(b)
	_, floatA := a.(float64)
	_, floatB := b.(float64)
	// A literal such as 0.10000000000000001 is a float64, and must equal the same digits in a
	// payload.
	literal := (floatA || floatB) && !isWhole(a) && !isWhole(b)
	_, smallA := small(a)
	_, smallB := small(b)
	if f != g || a == b || smallA && smallB || literal && math.Abs(f) < floatLimit {
		return cmp.Compare(f, g), nil
	}
	x, y, err := rationals(a, b)
	if err != nil {
		return 0, err
	}
	return x.Cmp(y), nil
}
