package expression

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/builtin"
)

// inspector notes the names in an expression, and refuses what has no limit.
type inspector struct {
	uses variables
	err  error
}

// Visit implements ast.Visitor.
func (in *inspector) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		in.uses |= variablesByName[n.Value]
		if n.Value == "$env" {
			in.err = errors.New("$env is not available; name what you need, such as topic or json")
		}
	case *ast.BinaryNode:
		if _, ok := n.Right.(*ast.StringNode); n.Operator == "matches" && !ok {
			in.err = errors.New("the pattern behind matches must be a text in quotes")
		}
	}
}

// The names of the functions that only the patcher calls.
const (
	callJSON     = "parsed json"
	callTurn     = "count turn"
	callNegate   = "negate number"
	callInRange  = "in range"
	callArgument = "count argument"
	callInflux   = "influx line"
)

// added has these functions.
var added = map[string]function{
	callJSON: func(e *env, _ []any) (any, error) { return e.parsed() },
	callTurn: func(e *env, args []any) (any, error) {
		elements, _ := args[0].(int)
		return nil, e.cost.turn(elements)
	},
	callNegate: negate, callInRange: isInRange, callInflux: influxLine,
	// A method such as Format returns at most about twice as much as it gets.
	callArgument: func(e *env, args []any) (any, error) {
		return args[0], e.cost.allocate(2 * lengthAt(args, 0))
	},
}

// ownPrefix starts the names of the functions of replaced and added. An expression cannot name
// them, because of the space.
const ownPrefix = "own "

// patchedFunctions declares the functions that the patcher calls, and disables those of the library
// that have no limit.
func patchedFunctions() (options []expr.Option) {
	for _, table := range []map[string]function{replaced, added} {
		for name, f := range table {
			options = append(options, expr.Function(ownPrefix+name, func(args ...any) (any, error) {
				e, _ := args[0].(*env) // see call
				return f(e, args[1:])
			}))
		}
	}
	for _, name := range builtin.Names {
		if replaced[name] == nil && !slices.Contains(unchanged, name) {
			options = append(options, expr.DisableBuiltin(name))
		}
	}
	return options
}

// patcher replaces the functions and operators of an expression that has passed the type check.
//
// In 10 < json.v < 20, two comparisons share a node, which is therefore visited twice. So a second
// visit must not change what a node means.
type patcher struct{}

// Visit implements ast.Visitor.
func (patcher) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		if n.Value == "json" {
			replace(node, call(callJSON))
		}
	case *ast.UnaryNode:
		if n.Operator == "-" && !isLiteral(n.Node) {
			replace(node, call(callNegate, n.Node))
		}
	case *ast.BinaryNode:
		patchOperator(node, n)
	case *ast.BuiltinNode:
		patchBuiltin(node, n)
	case *ast.CallNode:
		patchCall(node, n)
	case *ast.PredicateNode:
		if s, ok := n.Node.(*ast.SequenceNode); !ok || !isCallOf(s.Nodes[0], callTurn) {
			turn := call(callTurn, &ast.IntegerNode{Value: elementsOfTurn(n.Node)})
			n.Node = &ast.SequenceNode{Nodes: []ast.Node{turn, n.Node}}
		}
	}
}

func patchOperator(node *ast.Node, n *ast.BinaryNode) {
	switch {
	case n.Operator == "in" && isCallOf(n.Right, ".."):
		ends, _ := n.Right.(*ast.CallNode)
		replace(node, call(callInRange, n.Left, ends.Arguments[1], ends.Arguments[2]))
	case n.Operator != "+" && (isNoNumber(n.Left) || n.Operator != "in" && isNoNumber(n.Right)):
		// The library does this right, and faster.
	case n.Operator == "!=":
		replace(node, &ast.UnaryNode{Operator: "!", Node: call("==", n.Left, n.Right)})
	case replaced[n.Operator] != nil:
		replace(node, call(n.Operator, n.Left, n.Right))
	}
}

// isNoNumber reports whether a node is known to be neither a number nor a list or a map.
func isNoNumber(n ast.Node) bool {
	_, isNil := n.(*ast.NilNode)
	t := n.Type()
	return isNil || t.Kind() == reflect.String || t.Kind() == reflect.Bool ||
		t == reflect.TypeFor[time.Time]()
}

func patchBuiltin(node *ast.Node, n *ast.BuiltinNode) {
	if replaced[n.Name] == nil {
		return
	}
	args := slices.Clone(n.Arguments)
	if len(args) > 1 && (n.Name == "sum" || n.Name == "sortBy") {
		// The library's map runs the predicate.
		predicate, _ := args[1].(*ast.PredicateNode)
		if n.Name == "sortBy" {
			pair := &ast.ArrayNode{Nodes: []ast.Node{&ast.PointerNode{}, predicate.Node}}
			predicate = &ast.PredicateNode{Node: pair}
		}
		args[1] = &ast.BuiltinNode{Name: "map", Arguments: []ast.Node{args[0], predicate}}
		args = args[1:]
	}
	replace(node, call(n.Name, args...))
}

func patchCall(node *ast.Node, n *ast.CallNode) {
	if name, ok := n.Callee.(*ast.IdentifierNode); ok && name.Value == "influxLine" {
		replace(node, call(callInflux, n.Arguments...))
		return
	}
	if name, ok := n.Callee.(*ast.IdentifierNode); ok && isFunction(name.Value) {
		return
	}
	for i, arg := range n.Arguments { // it is a method
		if !isLiteral(arg) && !isCallOf(arg, callArgument) {
			replace(&n.Arguments[i], call(callArgument, arg))
		}
	}
}

func isFunction(name string) bool {
	return strings.HasPrefix(name, ownPrefix) || strings.HasPrefix(name, "fromUnix")
}

// elementsOfTurn returns how many elements a turn of a loop can make, apart from its functions.
func elementsOfTurn(body ast.Node) int {
	elements := 1 // of the loop's result
	ast.Find(body, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.ArrayNode:
			elements += 1 + len(n.Nodes)
		case *ast.MapNode:
			elements += mapCost + len(n.Pairs)
		case *ast.BuiltinNode:
			if builtin.Builtins[builtin.Index[n.Name]].Predicate {
				elements += mapCost // the library keeps the state of each loop until the end
			}
		}
		return false
	})
	return elements
}

func isLiteral(n ast.Node) bool {
	switch n.(type) {
	case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.NilNode:
		return true
	}
	return false
}

// replace replaces a node. The methods of times and durations need to know the type, in order to
// convert their arguments. Other types are left open, since an int may turn out to be a decimal.
func replace(node *ast.Node, with ast.Node) {
	switch t := (*node).Type(); t {
	case reflect.TypeFor[time.Time](), reflect.TypeFor[time.Duration](),
		reflect.TypeFor[*time.Location](), reflect.TypeFor[string]():
		with.SetType(t)
	}
	ast.Patch(node, with)
}

// call returns the call of a function of replaced or added. Its first argument is the env.
func call(name string, args ...ast.Node) ast.Node {
	return &ast.CallNode{
		Callee:    &ast.IdentifierNode{Value: ownPrefix + name},
		Arguments: append([]ast.Node{&ast.IdentifierNode{Value: "$env"}}, args...),
	}
}

func isCallOf(n ast.Node, name string) bool {
	c, ok := n.(*ast.CallNode)
	if !ok {
		return false
	}
	callee, ok := c.Callee.(*ast.IdentifierNode)
	return ok && callee.Value == ownPrefix+name
}
