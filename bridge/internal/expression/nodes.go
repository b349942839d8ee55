package expression

import (
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/parser"
)

// hasTooManyNodes reports whether the compiler would visit more than maxNodes nodes. The parser
// puts some nodes into the tree twice and counts them once, so each level of such a form doubles
// the work of all later steps. The compiler reports the errors of the parser.
func hasTooManyNodes(source string) bool {
	tree, err := parser.Parse(source)
	if err != nil {
		return false
	}
	var visits nodeCounter
	ast.Walk(&tree.Node, &visits)
	return visits > maxNodes
}

type nodeCounter int

// Visit implements ast.Visitor. Beyond the limit it removes each node, which ends the walk soon.
func (n *nodeCounter) Visit(node *ast.Node) {
	*n++
	if *n > maxNodes {
		*node = new(ast.NilNode)
	}
}
