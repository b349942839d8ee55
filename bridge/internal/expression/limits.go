package expression

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/expr-lang/expr/ast"
)

// The library limits the size of an expression and the memory of an evaluation, but not its time.
// So the patcher adds a call to each turn of a loop, which counts. A list can also contain another
// one many times, which takes no memory. So values are measured before anything goes through them.
const (
	maxSource = 16 << 10
	maxNodes  = 2000
	maxJSON   = 4 << 20 // bytes of a payload that is parsed
	maxMemory = 8 << 20 // bytes of new strings, and elements of new lists
	maxWalked = 32 << 20
	maxTurns  = 1_000_000
	// maxTime ends loops with few turns that are slow, such as searches in a large payload.
	maxTime = time.Second
)

var (
	errTooManyTurns = fmt.Errorf("the loops of the expression make more than %d turns", maxTurns)
	errTooSlow      = fmt.Errorf("the loops of the expression take more than %v", maxTime)
	errTooLarge     = errors.New("the values of the expression are too large")
)

// cost is what one evaluation has used.
type cost struct {
	turns  int
	began  time.Time // the first turn
	walked int       // about the bytes of the values that were measured
}

func (c *cost) turn() error {
	switch c.turns++; {
	case c.turns == 1:
		c.began = time.Now()
	case c.turns > maxTurns:
		return errTooManyTurns
	case time.Since(c.began) > maxTime:
		return errTooSlow
	}
	return nil
}

// walk measures a list or a map. Other values exist only once, so their size does not count.
func (c *cost) walk(v any) error {
	switch v.(type) {
	case nil, bool, int, float64, string:
		return nil
	}
	if c.add(reflect.ValueOf(v)); c.walked > maxWalked {
		return errTooLarge
	}
	return nil
}

func (c *cost) add(v reflect.Value) {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	switch c.walked += 8; v.Kind() {
	case reflect.String:
		c.walked += v.Len()
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && c.walked <= maxWalked; i++ {
			c.add(v.Index(i))
		}
	case reflect.Map:
		for at := v.MapRange(); c.walked <= maxWalked && at.Next(); {
			c.add(at.Key())
			c.add(at.Value())
		}
	}
}

// The functions that the patcher adds. An expression cannot name them, because of the space.
const (
	callJSON    = "parsed json"
	callTurn    = "count turn"
	callMeasure = "measure value"
)

// deepBuiltins are the functions of the library that go through nested lists.
var deepBuiltins = []string{"string", "toJSON", "flatten", "max", "min", "mean", "median"}

// patcher adds the limits to an expression, and notes the names in it.
type patcher struct {
	uses variables
	err  error
}

// Visit implements ast.Visitor.
func (p *patcher) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		switch p.uses |= variablesByName[n.Value]; n.Value {
		case "json":
			ast.Patch(node, call(callJSON))
		case "$env":
			p.err = errors.New("$env is not available; name what you need, such as topic or json")
		}
	case *ast.PredicateNode:
		n.Node = &ast.SequenceNode{Nodes: []ast.Node{call(callTurn), n.Node}}
	case *ast.BuiltinNode:
		for i := range n.Arguments {
			if slices.Contains(deepBuiltins, n.Name) {
				measure(&n.Arguments[i])
			}
		}
	case *ast.BinaryNode:
		p.visitOperator(n)
	}
}

func (p *patcher) visitOperator(n *ast.BinaryNode) {
	switch n.Operator {
	case "matches":
		if _, ok := n.Right.(*ast.StringNode); !ok {
			p.err = errors.New("the pattern behind matches must be a text in quotes")
		}
	case "==", "!=", "in":
		if !isLiteral(n.Right) {
			measure(&n.Left)
		}
	}
}

func isLiteral(n ast.Node) bool {
	switch n.(type) {
	case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.NilNode:
		return true
	}
	return false
}

func measure(node *ast.Node) {
	if !isLiteral(*node) {
		ast.Patch(node, call(callMeasure, *node))
	}
}

// call returns the call of a function whose first argument is the env.
func call(name string, args ...ast.Node) ast.Node {
	return &ast.CallNode{
		Callee:    &ast.IdentifierNode{Value: name},
		Arguments: append([]ast.Node{&ast.IdentifierNode{Value: "$env"}}, args...),
	}
}
