// Package expression evaluates expressions of github.com/expr-lang/expr for a message. The columns
// of bridge/postgres and the rules of bridge/rules use it; docs/bridges.md lists the names that an
// expression has.
//
// Operators write the expressions, but any client writes the payloads. So an evaluation has limits
// that no payload can lift; see limits.go. And a value stays exact or is an error; see number.go.
// For both, patch.go replaces most functions and operators of the library; see builtins.go.
package expression

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	_ "time/tzdata" // for timezone and date on a system without zone files, such as the image

	"github.com/expr-lang/expr"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/parser/lexer"
	"github.com/expr-lang/expr/vm"
)

// Program is a compiled expression. It may be used concurrently.
type Program struct {
	program *vm.Program
	uses    variables
	result  reflect.Type
}

// Compile compiles an expression with any result.
func Compile(source string) (*Program, error) {
	if len(source) > maxSource {
		return nil, fmt.Errorf("the expression has %d bytes; it may have %d", len(source), maxSource)
	}
	// After a wrong character, the parser would describe it again for each level that is open.
	if _, err := lexer.Lex(file.NewSource(source)); err != nil {
		return nil, advised(err)
	}
	if hasTooManyNodes(source) {
		return nil, fmt.Errorf("the expression has more than %d nodes, where the left side of ?: and "+
			"the middle of a < b < c count twice; give such a part a name with let", maxNodes)
	}
	// The library checks the expression as it is written, so that its errors name what is there.
	in := new(inspector)
	written, err := expr.Compile(source, append(options(), expr.Patch(in), expr.Optimize(false))...)
	switch {
	case in.err != nil:
		return nil, in.err
	case err != nil:
		return nil, advised(err)
	}
	program, err := expr.Compile(source, append(options(), expr.Patch(patcher{}))...)
	if err != nil {
		return nil, advised(err)
	}
	return &Program{program, in.uses, written.Node().Type()}, nil
}

// options returns the options of each compilation. Appending to the result copies it.
var options = sync.OnceValue(func() []expr.Option {
	general := []expr.Option{expr.Env(&env{}), expr.MaxNodes(maxNodes)}
	return slices.Clip(slices.Concat(general, functions, patchedFunctions()))
})

// CompileCondition compiles an expression whose result is true or false.
func CompileCondition(source string) (*Program, error) {
	p, err := Compile(source)
	if err != nil {
		return nil, err
	}
	if t := p.result; t != nil && t.Kind() != reflect.Bool &&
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
	if !ok {
		return err
	}
	text := fmt.Sprintf("%.300s (at character %d)", e.Message, e.From+1)
	switch {
	case strings.HasPrefix(e.Message, "cannot fetch") && strings.HasSuffix(e.Message, "from <nil>"):
		text += "; what is in front of it is missing, and ?. passes over that, as in json.a?.b ?? 0 or json.list?.[0]"
	case strings.Contains(e.Message, "invalidUTF8"):
		return errInvalidUTF8
	case strings.Contains(e.Message, "<nil>"), strings.HasPrefix(e.Message, describe(nil)):
		text += "; a field is missing, and ?? gives it a default"
	}
	return errors.New(text)
}

// advised adds the remedy for the common mistakes to an error of the compiler.
func advised(err error) error {
	err = plain(err)
	switch {
	case strings.Contains(err.Error(), "integer literal"):
		return fmt.Errorf(`%w; write a long number as int("12345678901234567890")`, err)
	case strings.Contains(err.Error(), "unknown name"):
		return fmt.Errorf("%w; the names are topic, levels, payload, json, client, qos, retain, time, id and properties, and a text needs quotes", err)
	case strings.Contains(err.Error(), "type string has no field"):
		return fmt.Errorf("%w; the fields of a JSON payload are json.NAME", err)
	}
	return err
}
