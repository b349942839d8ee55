package program

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

// withoutKey has the options of the root package that have no key, each with the reason.
var withoutKey = map[string]string{
	"WithSubscription":            "it takes a function",
	"WithBatchSubscription":       "it takes a function",
	"WithService":                 "it takes a function",
	"WithPublishHandler":          "it takes a function",
	"WithUserProperties":          "it takes a function",
	"WithListen":                  "the server opens its listeners itself, so that a reload can change them",
	"WithRestore":                 "the key restore has a broker of its own, which can also read a store",
	"WithListenTLS":               "the same",
	"WithSessionsOfAnyPrincipal":  "it lets a user take the session of another; a program can guard that in a hook",
	"WithDeliveryPerSubscription": "the copies may differ after the failure of a node",
}

// inspectPackage calls visit for each node in the source files of a package.
func inspectPackage(t *testing.T, dir string, visit func(ast.Node)) {
	t.Helper()
	p, err := build.ImportDir(dir, 0)
	require.NoError(t, err)
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, 0)
		require.NoError(t, err)
		for node := range ast.Preorder(file) {
			visit(node)
		}
	}
}

func isName(e ast.Expr, name string) bool {
	ident, ok := e.(*ast.Ident)
	return ok && ident.Name == name
}

// The server sets each option of the root package from its configuration.
func TestEveryOptionHasAKey(t *testing.T) {
	used := make(map[string]bool)
	inspectPackage(t, ".", func(node ast.Node) {
		if s, ok := node.(*ast.SelectorExpr); ok && isName(s.X, "shoal") {
			used[s.Sel.Name] = true
		}
	})
	options := make(map[string]bool)
	inspectPackage(t, "../../..", func(node ast.Node) {
		f, ok := node.(*ast.FuncDecl)
		if ok && f.Name.IsExported() && f.Type.Results.NumFields() == 1 &&
			isName(f.Type.Results.List[0].Type, "Option") {
			options[f.Name.Name] = true
		}
	})
	require.Greater(t, len(options), 40)
	for name := range options {
		assert.True(t, used[name] || withoutKey[name] != "",
			"give %s a key in package config, or add it to withoutKey", name)
	}
	for name := range withoutKey {
		assert.True(t, options[name] && !used[name], "remove %s from withoutKey", name)
	}
}

// A reload must not report a limit as applied that only a restart changes.
func TestLimitsThatNeedARestart(t *testing.T) {
	a := &App{Loaded: new(config.Loaded)}
	for _, key := range []string{"flapping.connections", "flapping.ban", "file-reserve", "stream-readers"} {
		assert.False(t, a.isLimit("limits."+key, a.Loaded), key)
	}
	assert.True(t, a.isLimit("limits.connections", a.Loaded))
}
