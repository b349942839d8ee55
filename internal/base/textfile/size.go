package textfile

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/base/redact"
)

var size = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?(?:([kmgt])(i?))?b?$`)

// Size parses a number of bytes with an optional unit in any case. kB, MB, GB and TB are
// powers of 1000, and KiB, MiB, GiB and TiB are powers of 1024. The B may be omitted.
func Size(text string) (int64, error) {
	if err := CheckPoint(text); err != nil {
		return 0, err
	}
	if m := size.FindStringSubmatch(strings.ToLower(WithoutUnderscores(text))); m != nil {
		n, _ := new(big.Rat).SetString(m[1]) // the pattern has matched
		base := big.NewRat(1000, 1)
		if m[3] != "" {
			base = big.NewRat(1024, 1)
		}
		for range slices.Index([]string{"", "k", "m", "g", "t"}, m[2]) {
			n.Mul(n, base)
		}
		whole := new(big.Int).Quo(n.Num(), n.Denom())
		if whole.IsInt64() && (n.IsInt() || m[2] != "") {
			return whole.Int64(), nil
		}
	}
	return 0, fmt.Errorf("%q is not a size; write a number of bytes that is not negative, or one "+
		"with a unit, such as 64MB or 512MiB", redact.Word(text))
}

// Limit parses a limit, which is a size or else a whole number. It refuses 0, which could mean "none
// allowed" as well as "no limit". The caller adds to the error how to have no limit.
func Limit(text string, isSize bool) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	wanted := "a whole number above 0"
	if isSize {
		n, err = Size(text)
		wanted = "a size above 0, such as 64MiB"
	}
	if ambiguous := CheckPoint(text); ambiguous != nil {
		return 0, fmt.Errorf("must be %s (%w)", wanted, ambiguous)
	}
	if err != nil || n <= 0 {
		return 0, errors.New("must be " + wanted)
	}
	return n, nil
}

var thousands = regexp.MustCompile(`^([1-9]\d{0,2})\.(\d{3})( ?[a-zA-Z]{1,3})?$`)

// CheckPoint returns an error for a number such as 25.000, which may have a unit. Its point starts
// a fraction in some countries, and separates thousands in others.
func CheckPoint(text string) error {
	m := thousands.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	whole, digits, unit := m[1], m[2], m[3]
	fraction := strings.TrimSuffix(strings.TrimRight(whole+"."+digits, "0"), ".")
	if !strings.HasSuffix(digits, "0") {
		fraction += "0"
	}
	return fmt.Errorf("%q can be read in two ways; write %s or %s", text, whole+digits+unit,
		fraction+unit)
}

var digitGroup = regexp.MustCompile(`_(\d{3})`)

// WithoutUnderscores converts 10_000 to 10000.
func WithoutUnderscores(text string) string { return digitGroup.ReplaceAllString(text, "$1") }
