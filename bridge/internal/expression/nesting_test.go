package expression

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/shoalmq/shoal/internal/testkit/alone"
)

// The compiler's work could double with each level of any form. The allocations stand for that work.
func TestNestingDoesNotMultiplyTheWorkOfTheCompiler(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	forms := []string{
		"(X ?: 1)", "(1 ?: X)", "(X ?? 1)", "(X ? 1 : 2)", "(1 < (X) < 3)", "(X in 1..3)", "(1 in X..3)",
		"-(X)", "(X + 1)", "[X][0]", "{a: X}.a", "(X)?.a", "(X)[1:]", "(let v = X; v)", "(X | string())",
		"map(X, #)", "map([1], X)", "filter([1], X == 1)", "reduce([1], X, 0)", "sortBy([1], X)",
		"now().Format(X)", "(if true { X } else { 1 })", "(X not in [1])", "(X matches 'a')",
	}
	for name := range replaced {
		forms = append(forms, name+"(X)", name+"(X, 1)", name+"(1, X)")
	}
	for _, name := range []string{"len", "int", "float", "string", "abs", "max", "min", "date", "duration", "base64"} {
		forms = append(forms, name+"(X)", name+"(X, 1)")
	}
	for _, form := range forms {
		work := func(depth int) float64 {
			source := "json.v"
			for range depth {
				source = strings.Replace(form, "X", source, 1)
			}
			return alone.AllocsPerRun(t, 1, func() { _, _ = Compile(source) })
		}
		assert.Less(t, work(16), 30*work(4), form)
	}
}

func TestWrongCharacterIsDescribedOnce(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	source := strings.Repeat("if {", 100) + "\x00"
	assert.Less(t, alone.AllocsPerRun(t, 1, func() { _, _ = Compile(source) }), 100.0)
}
