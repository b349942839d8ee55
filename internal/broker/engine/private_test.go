package engine

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The parts of a session are types of one package, so the compiler does not keep their fields
// private.
func TestOnlyItsOwnFilesTouchTheFieldsOfAPart(t *testing.T) {
	prefixes := map[string]string{ // of the files, by type or field
		"Session.mu": "session_lock", "Session.due": "session_lock",
		"storedQueue.paging": "queue", "paging": "queue", "sweeping": "queue",
		"SystemQueue": "system_", "StreamQueue": "system_stream",
		"Place": "place", "transit": "place", "offer": "place", "arrival": "place",
	}
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range names {
		if !strings.HasSuffix(name, "_test.go") && name != "internals.go" {
			f, err := parser.ParseFile(fset, name, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			files = append(files, f)
		}
	}
	// Without an Importer there are errors, but the selections of this package's types are known.
	info := types.Info{Selections: make(map[*ast.SelectorExpr]*types.Selection)}
	_, _ = (&types.Config{Error: func(error) {}}).Check("engine", fset, files, &info)
	seen := make(map[string]bool)
	for expr, selection := range info.Selections {
		if selection.Kind() != types.FieldVal {
			continue
		}
		part := strings.TrimPrefix(strings.TrimPrefix(selection.Recv().String(), "*"), "engine.")
		for _, key := range []string{part, part + "." + expr.Sel.Name} {
			if prefix, isPrivate := prefixes[key]; isPrivate {
				seen[key] = true
				at := fset.Position(expr.Pos())
				assert.True(t, strings.HasPrefix(at.Filename, prefix), "%v touches %s.%s", at, part, expr.Sel)
			}
		}
	}
	require.Len(t, seen, len(prefixes), "each part is found")
}
