package formattest

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Constants compares the const block of the package under test that declares member, with all its
// names and values, as one sample. So a kind or flag that is added or renumbered fails.
func (f *File) Constants(name, member string) {
	f.t.Helper()
	var list []string
	for _, c := range block(f.t, member) {
		list = append(list, c.Name()+"="+c.Val().ExactString())
	}
	f.compare(name, strings.Join(list, " "))
}

// Kinds is Constants for a block of kinds. It also requires a sample of each: sampled has the kind
// of every sample.
func (f *File) Kinds(name, member string, sampled []byte) {
	f.t.Helper()
	f.Constants(name, member)
	for _, c := range block(f.t, member) {
		if n, _ := constant.Uint64Val(c.Val()); !slices.Contains(sampled, byte(n)) {
			f.t.Errorf("%s has no sample. %s", c.Name(), advice)
		}
	}
}

// block finds a const block in the source, because a program cannot list its constants. member may
// start with the directory of another package.
func block(t testing.TB, member string) []*types.Const {
	t.Helper()
	dir, member := filepath.Split(member)
	paths, err := filepath.Glob(dir + "*.go")
	require.NoError(t, err)
	files := token.NewFileSet()
	for _, path := range paths {
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, decl := range file.Decls {
			if names := untypedNames(decl); slices.Contains(names, member) {
				alone := &ast.File{Name: file.Name, Decls: []ast.Decl{decl}}
				pkg, err := new(types.Config).Check("", files, []*ast.File{alone}, nil)
				require.NoError(t, err, "the block of %s must not refer to other names", member)
				var list []*types.Const
				for _, name := range names {
					if c, ok := pkg.Scope().Lookup(name).(*types.Const); ok { // not for _
						list = append(list, c)
					}
				}
				return list
			}
		}
	}
	require.FailNow(t, "the package has no constant "+member)
	return nil
}

// untypedNames returns the names of a const block. It removes their types, so that the block can
// be evaluated without the rest of its package.
func untypedNames(decl ast.Decl) (names []string) {
	d, ok := decl.(*ast.GenDecl)
	if !ok || d.Tok != token.CONST {
		return nil
	}
	for _, spec := range d.Specs {
		if v, ok := spec.(*ast.ValueSpec); ok {
			v.Type = nil
			for _, name := range v.Names {
				names = append(names, name.Name)
			}
		}
	}
	return names
}

// Full fails if a field of the struct that sample points to is zero, unless notEncoded lists it as
// Type.field. It also checks the structs of the same package that sample contains, of a slice only
// the first.
func Full(t testing.TB, sample any, notEncoded ...string) {
	t.Helper()
	v := reflect.ValueOf(sample).Elem()
	for _, field := range zeroFields(v, v.Type().PkgPath()) {
		if !slices.Contains(notEncoded, field) {
			t.Errorf("%s is zero in the sample: set it, or list it as not encoded. %s", field, advice)
		}
	}
}

func zeroFields(v reflect.Value, pkg string) (names []string) {
	switch {
	case v.Kind() == reflect.Pointer:
		return zeroFields(v.Elem(), pkg)
	case v.Kind() == reflect.Slice && v.Len() > 0:
		return zeroFields(v.Index(0), pkg)
	case v.Kind() != reflect.Struct || v.Type().PkgPath() != pkg:
		return nil
	}
	for i := range v.NumField() {
		if v.Field(i).IsZero() {
			names = append(names, fmt.Sprintf("%s.%s", v.Type().Name(), v.Type().Field(i).Name))
		} else {
			names = append(names, zeroFields(v.Field(i), pkg)...)
		}
	}
	return names
}
