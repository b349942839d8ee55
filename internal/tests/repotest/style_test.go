package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The header of an if or a switch may declare what its condition tests. Any other statement there
// hides a write or a call in the test of something else.
func TestHeadersSetOnlyWhatTheyTest(t *testing.T) {
	files := token.NewFileSet()
	require.NoError(t, filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".")):
			return fs.SkipDir
		case filepath.Ext(path) != ".go":
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil || ast.IsGenerated(file) {
			return err
		}
		for n := range ast.Preorder(file) {
			if hidesStatement(n) {
				t.Errorf("%s: give the statement in this header a line of its own", files.Position(n.Pos()))
			}
		}
		return nil
	}))
}

func TestHidesStatement(t *testing.T) {
	for statement, want := range map[string]bool{
		"if ok {}":                              false,
		"if err := f(); err != nil {}":          false,
		"if v, ok := m[k]; ok {}":               false,
		"if a, b := f(), g(); a < b {}":         false,
		"switch n := f(); { case n > 0: }":      false,
		"switch v := f(); v.(type) {}":          false,
		"if err = f(); err != nil {}":           true,
		"if t.pending = nil; err != nil {}":     true,
		"if n++; n > 1 {}":                      true,
		"if f(); ok {}":                         true,
		"if n := f(); t.n > 0 {}":               true,
		"if a, b := f(), g(); a {}":             true,
		"if ok {} else if n += 2; n > 1 {}":     true,
		"switch n := f(); kind { case 1: n() }": true,
	} {
		code, err := parser.ParseExpr("func() {" + statement + "}")
		require.NoError(t, err)
		require.Equal(t, want, slices.ContainsFunc(slices.Collect(ast.Preorder(code)), hidesStatement), statement)
	}
}

// hidesStatement reports whether n is an if or a switch whose header does more than declare what
// it tests. Of the results of a single call, one must be tested.
func hidesStatement(n ast.Node) bool {
	first, tested := headerOf(n)
	if first == nil {
		return false
	}
	declaration, ok := first.(*ast.AssignStmt)
	if !ok || declaration.Tok != token.DEFINE {
		return true
	}
	used := 0
	for _, name := range declaration.Lhs {
		if slices.ContainsFunc(tested, func(n ast.Node) bool { return mentions(n, name.(*ast.Ident).Name) }) {
			used++
		}
	}
	return used < len(declaration.Rhs)
}

// headerOf returns the statement in the header of an if or a switch, and what is tested after it.
func headerOf(n ast.Node) (first ast.Stmt, tested []ast.Node) {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init, []ast.Node{n.Cond}
	case *ast.TypeSwitchStmt:
		return n.Init, []ast.Node{n.Assign}
	case *ast.SwitchStmt:
		if n.Tag != nil {
			tested = append(tested, n.Tag)
		}
		for _, clause := range n.Body.List {
			for _, value := range clause.(*ast.CaseClause).List {
				tested = append(tested, value)
			}
		}
		return n.Init, tested
	}
	return nil, nil
}

// mentions reports whether n uses a variable. A field with the same name does not count.
func mentions(n ast.Node, variable string) (found bool) {
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			found = found || mentions(n.X, variable)
			return false
		case *ast.Ident:
			found = found || n.Name == variable
		}
		return true
	})
	return found
}
