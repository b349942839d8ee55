package config

import (
	"encoding/json"
	"reflect"
	"strings"
	"time"
)

// Schema returns the JSON Schema of the configuration file, for editors. schema.json contains it.
func Schema() ([]byte, error) {
	return titled(schemaOf(reflect.TypeFor[Config](), ""), "Configuration of a Shoal broker")
}

// BridgeSchema returns the JSON Schema of the file for the bridge to Kafka. schema-bridge.json
// contains it.
func BridgeSchema() ([]byte, error) {
	return titled(plainSchema(reflect.TypeFor[BridgeKafka]()), "Bridge of a Shoal broker to Kafka")
}

// WebhookSchema returns the JSON Schema of the file for the bridge to a webhook.
// schema-webhook.json contains it.
func WebhookSchema() ([]byte, error) {
	return titled(plainSchema(reflect.TypeFor[BridgeWebhook]()),
		"Bridge of a Shoal broker to a webhook")
}

// plainSchema returns the schema of a file that has no dead keys and no older names of keys.
func plainSchema(t reflect.Type) object {
	properties := make(object)
	for _, f := range fieldsOf(t, "") {
		properties[f.key] = schemaOfField(f)
	}
	return object{
		"type": []string{"object", "null"}, "additionalProperties": false,
		"properties": properties,
	}
}

func titled(s object, title string) ([]byte, error) {
	s["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	s["title"] = title
	b, err := json.MarshalIndent(s, "", "  ")
	return append(b, '\n'), err
}

type object = map[string]any

func schemaOf(t reflect.Type, path string) object {
	properties := make(object)
	for _, f := range fieldsOf(t, path) {
		for _, key := range f.keys {
			properties[key] = schemaOfField(f)
		}
	}
	for dead, reason := range deadKeys {
		addDead(properties, dead, path, reason)
	}
	if path == "" {
		for moved, to := range movedKeys {
			properties[moved] = object{"deprecated": true, "description": "older name of " + to}
		}
	}
	return object{
		"type": []string{"object", "null"}, "additionalProperties": false,
		"properties": properties,
	}
}

// addDead adds a dead key to properties, which are those of the section path, or of a section
// below it.
func addDead(properties object, dead, path, reason string) {
	rest := dead
	if path != "" {
		var ok bool
		rest, ok = strings.CutPrefix(dead, path+".")
		if !ok {
			return
		}
	}
	key, below, nested := strings.Cut(rest, ".")
	if !nested {
		properties[key] = object{"deprecated": true, "description": "has no effect: " + reason}
		return
	}
	if properties[key] == nil { // a section with only dead keys
		properties[key] = object{
			"type": []string{"object", "null"}, "additionalProperties": false,
			"properties": object{},
		}
	}
	section, ok := properties[key].(object)
	if inner, isObject := section["properties"].(object); ok && isObject {
		addDead(inner, below, "", reason)
	}
}

// schemaOfNamed returns the schema of sources or bridges, whose keys depend on their type.
func schemaOfNamed(f field) object {
	if !hasTypes(f.path) {
		return object{
			"type": []string{"object", "null"}, "description": f.doc,
			"propertyNames":        object{"pattern": namePattern},
			"additionalProperties": schemaOf(types[f.path][0].settings, join(f.path, "NAME")),
		}
	}
	var cases []object
	for _, t := range types[f.path] {
		properties := object{"type": true}
		for _, key := range fieldsOf(t.settings, join(f.path, t.name)) {
			properties[key.key] = schemaOfField(key)
		}
		cases = append(cases, object{
			"if":   object{"properties": object{"type": object{"const": t.name}}},
			"then": object{"additionalProperties": false, "properties": properties},
		})
	}
	return object{
		"type": []string{"object", "null"}, "description": f.doc,
		"propertyNames": object{"pattern": namePattern},
		"additionalProperties": object{
			"type": "object", "required": []string{"type"}, "allOf": cases,
			"properties": object{"type": object{"enum": typeNames(f.path)}},
		},
	}
}

func schemaOfField(f field) object {
	switch {
	case f.section:
		return schemaOf(f.kind, f.path)
	case f.named:
		return schemaOfNamed(f)
	case f.list:
		return object{
			"type": []string{"array", "null"}, "description": f.doc,
			"items": schemaOf(f.kind.Elem(), f.path),
		}
	}
	s := object{"description": f.doc}
	if f.def != "" {
		s["default"] = f.def
	}
	switch {
	case f.kind == reflect.TypeFor[time.Duration]():
		s["type"] = []string{"string", "null"}
		s["pattern"] = `^([0-9.]+ ?(ns|us|ms|s|m|h|d) ?)+$|\$\{`
	case f.key == "headers":
		s["type"] = []string{"array", "object", "string", "null"}
		s["items"] = object{"type": []string{"string", "object"}}
	case f.key == "qos" && f.kind.Kind() == reflect.Slice:
		s["type"] = []string{"array", "integer", "string", "null"}
	case f.key == "retain" && f.kind.Kind() == reflect.String:
		s["type"] = []string{"boolean", "string", "null"}
	case f.kind.Kind() == reflect.Slice:
		s["type"] = []string{"array", "string", "null"}
		s["items"] = object{"type": "string"}
	case f.kind.Kind() == reflect.Bool:
		s["type"] = []string{"boolean", "integer", "string", "null"}
	case f.kind.Kind() == reflect.String:
		s["type"] = []string{"string", "integer", "null"}
	default:
		s["type"] = []string{"number", "string", "null"} // a string may be ${NAME}
	}
	return s
}
