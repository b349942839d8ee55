package repotest

import (
	"bytes"
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var platforms = flag.String("platforms", "", "GOOS/GOARCH for TestPlatforms, separated by spaces")

// TestPlatforms type-checks all packages and their libraries for other platforms. That finds what
// keeps them from compiling there, such as a missing system call or a constant that overflows an
// int, in a small part of the time that the compiler needs.
func TestPlatforms(t *testing.T) {
	if *platforms == "" {
		t.Skip("make platforms runs it")
	}
	for platform := range strings.FieldsSeq(*platforms) {
		t.Run(platform, func(t *testing.T) {
			system, arch, _ := strings.Cut(platform, "/")
			typeCheck(t, system, arch)
		})
	}
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

func typeCheck(t *testing.T, system, arch string) {
	cmd := goInBothModules(t, "list", "-deps",
		"-json=ImportPath,Dir,GoFiles,ImportMap,Standard", module+"/...")
	cmd.Env = append(cmd.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s", &stderr)
	files := token.NewFileSet()
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); { // each follows its imports
		var p struct {
			ImportPath, Dir string
			GoFiles         []string
			ImportMap       map[string]string
			Standard        bool
		}
		require.NoError(t, d.Decode(&p))
		if p.ImportPath == "unsafe" {
			continue
		}
		var parsed []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil,
				parser.SkipObjectResolution)
			require.NoError(t, err)
			parsed = append(parsed, f)
		}
		cfg := types.Config{
			Sizes: types.SizesFor("gc", arch), IgnoreFuncBodies: p.Standard,
			Error: func(err error) { t.Error(err) },
			Importer: importerFunc(func(path string) (*types.Package, error) {
				if vendored, ok := p.ImportMap[path]; ok {
					path = vendored
				}
				return checked[path], nil
			}),
		}
		checked[p.ImportPath], _ = cfg.Check(p.ImportPath, files, parsed, nil) // Error has reported it
	}
	require.Contains(t, checked, module+"/examples/cluster")
}
