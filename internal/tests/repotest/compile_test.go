package repotest

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
)

// A package that uses Shoal must not compile Shoal's generic types again; see partsOf in broker.go.
// The package of this test mentions each exported type, and calls each function and method.
func TestUsersCompileLittle(t *testing.T) {
	longtest.Only(t, "it compiles a user of each public package")
	const mostFunctions = 150
	for _, dir := range []string{
		"", "/cluster", "/cluster/clustertest", "/admin", "/streams", "/storage/disk",
	} {
		t.Run("shoal"+dir, func(t *testing.T) {
			pkg, err := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
				return os.Open(goOutput(t, "list", "-export", "-f", "{{.Export}}", path))
			}).Import(module + dir)
			require.NoError(t, err)
			functions := compiledFunctions(t, userOf(pkg))
			t.Log(len(functions), "functions")
			require.NotEmpty(t, functions)
			require.LessOrEqual(t, len(functions), mostFunctions, strings.Join(functions, "\n"))
		})
	}
}

func goOutput(t *testing.T, args ...string) string {
	t.Helper()
	cmd := testcache.Go(t, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s", &stderr)
	return strings.TrimSpace(string(out))
}

// compiledFunctions compiles a package of one file, and returns the functions in its object,
// except those that userOf has written.
func compiledFunctions(t *testing.T, source string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "user.go")
	require.NoError(t, os.WriteFile(file, []byte(source), 0o600))
	object := goOutput(t, "list", "-export", "-f", "{{.Export}}", file)
	all := regexp.MustCompile(`(?m) T .*$`).FindAllString(goOutput(t, "tool", "nm", object), -1)
	return slices.DeleteFunc(all, regexp.MustCompile(`\.Use\d+$`).MatchString)
}

// userOf returns the source of a package that uses all that pkg exports. Each call has a function
// of its own, because the compiler inlines less into a large one.
func userOf(pkg *types.Package) string {
	var imports, body strings.Builder
	names := make(map[string]string)
	qualify := func(p *types.Package) string {
		if names[p.Path()] == "" {
			names[p.Path()] = fmt.Sprint("p", len(names))
			fmt.Fprintf(&imports, "import %s %q\n", names[p.Path()], p.Path())
		}
		return names[p.Path()]
	}
	call := func(receiver string, f *types.Func) {
		if !f.Exported() {
			return
		}
		var args []string
		for p := range f.Signature().Params().Variables() {
			args = append(args, "*new("+types.TypeString(p.Type(), qualify)+")")
		}
		if f.Signature().Variadic() {
			args[len(args)-1] += "..."
		}
		fmt.Fprintf(&body, "func Use%d() { %s.%s(%s) }\n", body.Len(), receiver, f.Name(),
			strings.Join(args, ", "))
	}
	for _, name := range pkg.Scope().Names() {
		switch o := pkg.Scope().Lookup(name).(type) {
		case *types.Func:
			call(qualify(pkg), o)
		case *types.TypeName:
			named, ok := o.Type().(*types.Named)
			if !ok || !o.Exported() || named.TypeParams() != nil {
				continue
			}
			fmt.Fprintf(&body, "var %s *%s.%[1]s\n", name, qualify(pkg))
			for m := range named.Methods() {
				call(name, m)
			}
		}
	}
	return "package user\n" + imports.String() + body.String()
}
