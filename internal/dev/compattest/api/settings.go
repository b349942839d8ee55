package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/dev/compattest"
)

// description is a list of statements about flags and keys. Each stays true in a compatible
// version, so an addition only adds statements.
type description struct {
	lines []string
	// deprecated has the last part of each deprecated key. A flag of that name may still be
	// accepted although -h does not list it.
	deprecated []string
}

func (d *description) addf(format string, args ...any) {
	d.lines = append(d.lines, fmt.Sprintf(format, args...))
}

// settings describes the flags, configuration keys, HTTP routes and commands of the programs in a
// source tree. An older tree may lack some of these; its description is then shorter.
func settings(ctx context.Context, tree string) (_ []string, err error) {
	bin, err := os.MkdirTemp("", "shoal-programs")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(bin)) }()
	_, err = compattest.Run(ctx, tree, "go", "build", "-o", bin, "./cmd/shoal")
	if err != nil {
		return nil, err
	}
	var d description
	config := filepath.Join(tree, "internal", "server", "config")
	if _, err := os.Stat(config); err != nil {
		config = filepath.Join(tree, "internal", "config") // up to release a57279f8
	}
	err = errors.Join(
		d.schemaFile("configuration", filepath.Join(config, "schema.json")),
		d.schemaFile("Kafka bridge", filepath.Join(config, "schema-bridge.json")),
		d.schemaFile("webhook bridge", filepath.Join(config, "schema-webhook.json")),
		d.authFiles(config),
		d.program(ctx, filepath.Join(bin, "shoal"), "single"),
		d.program(ctx, filepath.Join(bin, "shoal"), "cluster", "-node-name", "c01"),
		d.routes(filepath.Join(tree, "admin")),
		d.shoalctl(ctx, tree, bin),
	)
	slices.Sort(d.lines)
	return slices.Compact(d.lines), err
}

var (
	helpLine   = regexp.MustCompile(`(?m)^  -([\w-]+)( \S+)?$`)
	configLine = regexp.MustCompile(`(?m)^(\S+) +(".*") +# default$`)
)

// program describes what the server prints for -h and -print-config. The flags make it the kind of
// broker that name says, since a single broker and a node have different keys and defaults.
func (d *description) program(ctx context.Context, path, name string, flags ...string) error {
	run := func(args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, path, slices.Concat(flags, args)...)
		cmd.Dir = filepath.Dir(path)
		cmd.Env = []string{} // variables would override defaults
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	help, err := run("-h")
	if err != nil {
		return fmt.Errorf("%s -h: %w\n%s", name, err, help)
	}
	for _, m := range helpLine.FindAllStringSubmatch(help, -1) {
		if m[2] == "" {
			d.addf("%s: flag -%s takes no value", name, m[1])
		} else {
			d.addf("%s: flag -%s takes a value", name, m[1])
		}
	}
	for _, flag := range d.deprecated {
		// An unknown flag is an error before -h is reached.
		if _, err := run("-"+flag+"=1", "-h"); err == nil {
			d.addf("%s: flag -%s is accepted", name, flag)
		}
	}
	if !strings.Contains(help, "-print-config") {
		return nil
	}
	config, err := run("-print-config")
	if err != nil {
		return fmt.Errorf("%s -print-config: %w\n%s", name, err, config)
	}
	for _, m := range configLine.FindAllStringSubmatch(config, -1) {
		d.addf("%s: key %s defaults to %s", name, m[1], m[2])
	}
	return nil
}

// schema is the part of a JSON Schema that says which files are valid.
type schema struct {
	Type       any
	Default    string
	Deprecated bool
	Properties map[string]schema
	Items      *schema
}

func (d *description) schemaFile(name, file string) error {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var s schema
	if err := json.Unmarshal(data, &s); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	d.section(name, "", s)
	return nil
}

func (d *description) section(name, prefix string, s schema) {
	for key, p := range s.Properties {
		path := prefix + key
		d.section(name, path+".", p)
		if p.Items != nil {
			d.section(name, path+"[].", *p.Items)
		}
		switch {
		case p.Deprecated:
			d.deprecated = append(d.deprecated, key)
			d.addf("%s: key %s is accepted", name, path)
		case p.Properties == nil:
			d.addf("%s: key %s takes %v, default %q", name, path, p.Type, p.Default)
		}
	}
}

// authFiles describes the files that auth.conf-path names. They have no schema, so their keys are
// read from the struct tags in the source.
func (d *description) authFiles(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return err
	}
	structs := make(map[string]*ast.StructType)
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(f) {
			if spec, ok := n.(*ast.TypeSpec); ok {
				structs[spec.Name.Name], _ = spec.Type.(*ast.StructType)
			}
		}
	}
	for _, kind := range []string{"Redis", "SQL", "HTTP"} {
		if s := structs["Auth"+kind]; s != nil {
			d.fields(kind+" auth", "", s, structs)
		}
	}
	return nil
}

func (d *description) fields(name, prefix string, s *ast.StructType,
	structs map[string]*ast.StructType,
) {
	for _, f := range s.Fields.List {
		if f.Tag == nil {
			continue
		}
		tag := reflect.StructTag(strings.Trim(f.Tag.Value, "`"))
		kind := types.ExprString(f.Type)
		for key := range strings.FieldsSeq(tag.Get("key") + " " + tag.Get("key2")) {
			if section := structs[kind]; section != nil {
				d.fields(name, prefix+key+".", section, structs)
			} else {
				d.addf("%s: key %s takes %s, default %q", name, prefix+key, kind,
					tag.Get("default"))
			}
		}
	}
}
