// Package expression evaluates expressions of github.com/expr-lang/expr for a message. The columns
// of bridge/postgres and the rules of bridge/rules use it; docs/rules.md lists the names that an
// expression has.
//
// Operators write the expressions, but any client writes the payloads. So an evaluation has limits
// that no payload can lift; see limits.go.
package expression

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/vm"
)

// Program is a compiled expression. It may be used concurrently.
type Program struct {
	program *vm.Program
	uses    variables
}

// Compile compiles an expression with any result.
func Compile(source string) (*Program, error) {
	if len(source) > maxSource {
		return nil, fmt.Errorf("the expression has %d bytes; it may have %d", len(source), maxSource)
	}
	p := new(patcher)
	options := append([]expr.Option{
		expr.Env(&env{}), expr.Patch(p), expr.MaxNodes(maxNodes),
		expr.DisableBuiltin("uniq"), // its time grows with the square of the length
	}, functions...)
	program, err := expr.Compile(source, options...)
	switch {
	case p.err != nil:
		return nil, p.err
	case err != nil:
		return nil, advised(err)
	}
	return &Program{program, p.uses}, nil
}

// CompileCondition compiles an expression whose result is true or false.
func CompileCondition(source string) (*Program, error) {
	p, err := Compile(source)
	if err != nil {
		return nil, err
	}
	if t := p.program.Node().Type(); t != nil && t.Kind() != reflect.Bool &&
		t.Kind() != reflect.Interface {
		return nil, errors.New("the result must be true or false, as that of json.value > 30")
	}
	return p, nil
}

// ReadsContents reports whether the result depends on something that a publisher chooses freely,
// which is everything but the topic: the ACL has no say in it.
func (p *Program) ReadsContents() bool {
	return p.uses&(usesPayload|usesJSON|usesProperties|usesClient) != 0
}

// plain returns an error of the library in one line, without the source.
func plain(err error) error {
	e, ok := errors.AsType[*file.Error](err)
	switch {
	case !ok:
		return err
	case strings.Contains(e.Message, "<nil>"):
		return fmt.Errorf("%s (at character %d); a field is missing, and ?? gives it a default",
			e.Message, e.From+1)
	}
	return fmt.Errorf("%s (at character %d)", e.Message, e.From+1)
}

// advised adds the remedy for the common mistakes to an error of the compiler.
func advised(err error) error {
	switch err = plain(err); {
	case strings.Contains(err.Error(), "unknown name"):
		return fmt.Errorf("%w; the names are topic, levels, payload, json, client, qos, retain, time, id and properties, and a text needs quotes", err)
	case strings.Contains(err.Error(), "type string has no field"):
		return fmt.Errorf("%w; the fields of a JSON payload are json.NAME", err)
	}
	return err
}
