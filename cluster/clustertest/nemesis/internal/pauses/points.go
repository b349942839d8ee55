package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
)

// points are the names of the pause points, by their numbers.
type points []string

// addTo returns a file with a call of pauseAt at each of its pause points.
func (p *points) addTo(name string, source []byte) ([]byte, error) {
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var out []byte
	copied := 0
	add := func(pos token.Pos, format, what string) {
		at := set.Position(pos)
		out = append(out, source[copied:at.Offset]...)
		out = fmt.Appendf(out, format, len(*p))
		copied = at.Offset
		*p = append(*p, fmt.Sprintf("%s:%d %s", name, at.Line, what))
	}
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Body == nil {
			continue
		}
		add(f.Body.Lbrace+1, " pauseAt(%d);", f.Name.Name)
		ast.Inspect(f.Body, func(n ast.Node) bool {
			switch {
			case calls(n, "Lock", "RLock"):
				add(n.Pos(), "pauseAt(%d); ", f.Name.Name+" locks")
			case calls(n, "Unlock", "RUnlock"):
				add(n.End(), "; pauseAt(%d)", f.Name.Name+" has unlocked")
			}
			return true
		})
	}
	return append(out, source[copied:]...), nil
}

// calls reports whether a node is a statement that only calls one of these methods.
func calls(n ast.Node, methods ...string) bool {
	statement, ok := n.(*ast.ExprStmt)
	if !ok {
		return false
	}
	call, ok := statement.X.(*ast.CallExpr)
	if !ok {
		return false
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	return ok && slices.Contains(methods, method.Sel.Name)
}
