package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// openAPI is the part of an OpenAPI document that a client of the HTTP API depends on.
type openAPI struct {
	Paths      map[string]map[string]operation
	Components struct{ Schemas map[string]*shape }
}

type operation struct {
	Description string // it says which role is needed
	Parameters  []struct {
		In, Name string
		Required bool
		Schema   *shape
	}
	RequestBody body
	Responses   map[string]body
}

type body struct {
	Content map[string]struct{ Schema *shape }
}

// shape is the JSON Schema of a value.
type shape struct {
	Ref        string `json:"$ref"`
	Type       any
	Properties map[string]*shape
	Required   []string
	Items      *shape
}

// literalRoute finds the routes that are not JSON, which the OpenAPI document leaves out.
var literalRoute = regexp.MustCompile(`\(\s*"((?:GET|POST|PUT|DELETE) /[^"]*)",`)

// routes describes the HTTP routes of the package in dir.
func (d *description) routes(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return err
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		for _, m := range literalRoute.FindAllSubmatch(source, -1) {
			d.addf("HTTP: %s exists", m[1])
		}
	}
	document, err := os.ReadFile(filepath.Join(dir, "openapi.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return d.openAPI(document)
}

func (d *description) openAPI(document []byte) error {
	var api openAPI
	if err := json.Unmarshal(document, &api); err != nil {
		return fmt.Errorf("openapi.json: %w", err)
	}
	for url, methods := range api.Paths {
		for method, op := range methods {
			d.operation(&api, "HTTP: "+strings.ToUpper(method)+" "+url, &op)
		}
	}
	return nil
}

var neededRole = regexp.MustCompile(`Needs the role \w+`)

// operation describes one route. What a request must have is one statement, so that an addition to
// it is reported.
func (d *description) operation(api *openAPI, route string, op *operation) {
	d.addf("%s exists", route)
	if role := neededRole.FindString(op.Description); role != "" {
		d.addf("%s %s", route, strings.ToLower(role))
	}
	var required []string
	for _, p := range op.Parameters {
		api.walk(p.Name, p.Schema, nil, func(name string, s *shape) {
			d.addf("%s takes the %s parameter %s as %v", route, p.In, name, s.Type)
		})
		if p.Required {
			required = append(required, p.Name)
		}
	}
	for media, content := range op.RequestBody.Content {
		api.walk("body", content.Schema, nil, func(name string, s *shape) {
			d.addf("%s takes %s %s as %v", route, media, name, s.Type)
			for _, field := range s.Required {
				required = append(required, name+"."+field)
			}
		})
	}
	slices.Sort(required)
	d.addf("%s requires %s", route, cmp.Or(strings.Join(required, ", "), "nothing"))
	for status, response := range op.Responses {
		for media, content := range response.Content {
			api.walk("body", content.Schema, nil, func(name string, s *shape) {
				d.addf("%s answers %s with %s %s as %v", route, status, media, name, s.Type)
			})
		}
	}
}

// walk calls fn for a value and all its fields. The names of schemas do not count, since no client
// sees them. within has the schemas that contain the value.
func (api *openAPI) walk(name string, s *shape, within []string, fn func(name string, s *shape)) {
	switch {
	case s == nil || slices.Contains(within, s.Ref):
	case s.Ref != "":
		api.walk(name, api.Components.Schemas[path.Base(s.Ref)], append(within, s.Ref), fn)
	default:
		fn(name, s)
		api.walk(name+"[]", s.Items, within, fn)
		for field, p := range s.Properties {
			api.walk(name+"."+field, p, within, fn)
		}
	}
}
