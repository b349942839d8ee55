package admin_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

type object = map[string]any

// schemas has the schemas of named structs.
type schemas map[string]object

var instance = regexp.MustCompile(`^(\w+)\[.*\.(?:comqtt)?(\w+)\]$`)

// typeName turns Page[….Client] into ClientPage. The types of package admin are those of comqtt.
func typeName(t reflect.Type) string {
	name := strings.TrimPrefix(t.Name(), "comqtt")
	name = instance.ReplaceAllString(name, "$2$1")
	name = strings.ToUpper(name[:1]) + name[1:]
	if strings.HasSuffix(t.PkgPath(), "/admin") {
		return "Comqtt" + name
	}
	if strings.HasSuffix(t.PkgPath(), "/rules/spec") && name != "Rule" {
		return "Rule" + name
	}
	return name
}

func (s schemas) of(t reflect.Type) object {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case t == reflect.TypeFor[[]byte]():
		return object{"type": "string", "format": "byte"}
	case kind == reflect.Pointer:
		return s.of(t.Elem())
	case kind == reflect.Slice:
		return object{"type": "array", "items": s.of(t.Elem())}
	case kind == reflect.Map:
		return object{"type": "object", "additionalProperties": s.of(t.Elem())}
	case kind == reflect.Struct && t.NumField() == 0:
		return object{"type": "object", "additionalProperties": false}
	case kind == reflect.Struct:
		s.define(t)
		return object{"$ref": "#/components/schemas/" + typeName(t)}
	case kind == reflect.Interface:
		return object{}
	case kind == reflect.String:
		return object{"type": "string"}
	case kind == reflect.Bool:
		return object{"type": "boolean"}
	case kind == reflect.Float64:
		return object{"type": "number"}
	}
	return object{"type": "integer"}
}

func (s schemas) define(t reflect.Type) {
	if s[typeName(t)] != nil {
		return
	}
	properties := object{}
	required := []string{}
	schema := object{"type": "object", "properties": properties, "additionalProperties": false}
	s[typeName(t)] = schema
	for _, f := range adminapi.Fields(t) {
		if f.InPath {
			continue
		}
		properties[f.Key] = s.field(f)
		if f.Required {
			required = append(required, f.Key)
			schema["required"] = required
		}
	}
}

func (s schemas) field(f adminapi.Field) object {
	schema := s.of(f.Type)
	if doc := f.Tag.Get("doc"); doc != "" {
		if schema["$ref"] != nil {
			schema = object{"allOf": []object{schema}}
		}
		schema["description"] = doc
	}
	if enum := f.Tag.Get("enum"); enum != "" {
		schema["enum"] = strings.Fields(enum)
	}
	if f.Key == "tags" {
		schema["nullable"] = true // admin.Node
	}
	return schema
}

func content(mediaType string, schema object) object {
	if mediaType == "application/octet-stream" {
		schema = object{"type": "string", "format": "binary"}
	} else if mediaType == "" {
		mediaType = "application/json"
	}
	return object{mediaType: object{"schema": schema}}
}

func (s schemas) operation(r admin.Route) object {
	failure, tag := "ComqttError", "comqtt"
	if r.Ours {
		failure, tag = "Error", "Shoal"
	}
	security := []object{{"token": []string{}}, {"user": []string{}}, {"cookie": []string{}}}
	description := "Needs the role " + string(r.Role) + "."
	switch {
	case r.Role == "none":
		security = []object{{}}
		description = "Needs no credentials."
	case r.Statistics:
		security = append(security, object{})
		description = "Needs the role read, or no credentials on the same machine."
	}
	op := object{
		"summary": r.Summary, "description": description, "tags": []string{tag}, "security": security,
		"responses": object{
			"200":     object{"description": "Done.", "content": content(r.Produces, s.of(r.Out))},
			"default": object{"$ref": "#/components/responses/" + failure},
		},
	}
	var parameters []object
	for _, f := range adminapi.Fields(r.In) {
		if f.InPath || !r.HasBody {
			in := map[bool]string{true: "path", false: "query"}[f.InPath]
			parameters = append(parameters,
				object{"name": f.Key, "in": in, "required": f.Required, "schema": s.field(f)})
			op["parameters"] = parameters
		}
	}
	if r.HasBody || r.Consumes != "" {
		op["requestBody"] = object{"required": true, "content": content(r.Consumes, s.of(r.In))}
	}
	return op
}

// split returns the method and the path of a route, as OpenAPI writes it.
func split(pattern string) (method, path string) {
	method, path, _ = strings.Cut(pattern, " ")
	return method, strings.ReplaceAll(path, "...}", "}")
}

func document(routes []admin.Route) object {
	s := schemas{}
	paths := map[string]object{}
	for _, r := range routes {
		method, path := split(r.Pattern)
		if paths[path] == nil {
			paths[path] = object{}
		}
		paths[path][strings.ToLower(method)] = s.operation(r)
	}
	failure := func(t reflect.Type) object {
		return object{"description": "What is wrong, and what to do.", "content": content("", s.of(t))}
	}
	return object{
		"openapi": "3.0.3", "paths": paths, "servers": []object{{"url": "../.."}},
		"info": object{
			"title": "Shoal", "version": "2",
			"description": "The HTTP API of a Shoal broker. Below /api/v2, each node answers for its " +
				"whole cluster. The other paths are those of comqtt.",
		},
		"components": object{
			"schemas": s,
			"responses": object{
				"Error":       failure(reflect.TypeFor[adminapi.Error]()),
				"ComqttError": failure(reflect.TypeFor[string]()),
			},
			"securitySchemes": object{
				"token":  object{"type": "http", "scheme": "bearer"},
				"user":   object{"type": "http", "scheme": "basic"},
				"cookie": object{"type": "apiKey", "in": "cookie", "name": "token"},
			},
		},
	}
}

// typeScript returns the type of a schema.
func typeScript(schema object) string {
	if ref, ok := schema["$ref"].(string); ok {
		return ref[strings.LastIndex(ref, "/")+1:]
	}
	if all, ok := schema["allOf"].([]object); ok {
		return typeScript(all[0])
	}
	if enum, ok := schema["enum"].([]string); ok {
		return `"` + strings.Join(enum, `" | "`) + `"`
	}
	if items, ok := schema["items"].(object); ok {
		return typeScript(items) + "[]"
	}
	if values, ok := schema["additionalProperties"].(object); ok {
		return "Record<string, " + typeScript(values) + ">"
	}
	return strings.NewReplacer("integer", "number", "object", "Record<string, never>").
		Replace(fmt.Sprint(schema["type"]))
}

// declarations returns the types of Shoal's own paths for the dashboard.
func declarations(routes []admin.Route) string {
	var b strings.Builder
	s := schemas{}
	b.WriteString("// Generated by UPDATE=1 go test ./admin. Do not edit.\ndeclare namespace Api {\n")
	b.WriteString("  interface Routes {\n")
	for _, r := range routes {
		if r.Ours {
			fmt.Fprintf(&b, "    %q: { in: %s; out: %s };\n",
				strings.Replace(r.Pattern, adminapi.Prefix, "", 1), typeScript(s.of(r.In)),
				typeScript(s.of(r.Out)))
		}
	}
	b.WriteString("  }\n")
	for _, name := range slices.Sorted(maps.Keys(s)) {
		fmt.Fprintf(&b, "  interface %s {\n", name)
		properties, _ := s[name]["properties"].(object)
		required, _ := s[name]["required"].([]string)
		for _, key := range slices.Sorted(maps.Keys(properties)) {
			schema, _ := properties[key].(object)
			mark := map[bool]string{false: "?"}[slices.Contains(required, key)]
			fmt.Fprintf(&b, "    %s%s: %s;\n", key, mark, typeScript(schema))
		}
		b.WriteString("  }\n")
	}
	return b.String() + "}\n"
}

func routes(t *testing.T) []admin.Route {
	t.Helper()
	h, err := admin.New(admin.Config{Broker: broker(t)})
	require.NoError(t, err)
	return h.Routes()
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := routes(t)
		doc, err := json.MarshalIndent(document(all), "", " ")
		require.NoError(t, err)
		for path, want := range map[string]string{
			"openapi.json": string(doc) + "\n", "pagetypes/api.d.ts": declarations(all),
		} {
			if os.Getenv("UPDATE") != "" {
				require.NoError(t, os.WriteFile(path, []byte(want), 0o600))
			}
			got, err := os.ReadFile(path) //nolint:gosec // of this package
			require.NoError(t, err)
			require.True(t, want == string(got), "%s is outdated: UPDATE=1 go test ./admin", path) //nolint:testifylint // too long for a diff
		}
	})
}
