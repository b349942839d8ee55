package config

import (
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/redact"
)

// MemoryAuto is the value of limits.memory with which the program uses GOMEMLIMIT, or follows
// the limit of its container.
const MemoryAuto = "auto"

// MemoryBytes returns limits.memory in bytes, or 0 if it is MemoryAuto or empty.
func (l *Loaded) MemoryBytes() int64 {
	n, _ := ParseBytes(l.Limits.Memory) // it was checked
	return n
}

var size = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?(?:([kmgt])(i?))?b?$`)

// ParseBytes parses a number of bytes with an optional unit in any case. kB, MB, GB and TB are
// powers of 1000, and KiB, MiB, GiB and TiB are powers of 1024. The B may be omitted.
func ParseBytes(text string) (int64, error) {
	if m := size.FindStringSubmatch(strings.ToLower(withoutUnderscores(text))); m != nil {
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
