package adminapi

import (
	"cmp"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Field describes a field of a request or a response.
type Field struct {
	reflect.StructField
	// Key is its name in JSON, in the query or in the path.
	Key      string
	Required bool
	InPath   bool
}

// Fields returns the fields of a struct, including those of embedded structs.
func Fields(t reflect.Type) (all []Field) {
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous || !f.IsExported() {
			continue
		}
		if name := f.Tag.Get("path"); name != "" {
			all = append(all, Field{StructField: f, Key: name, Required: true, InPath: true})
			continue
		}
		key, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if key == "-" {
			continue
		}
		key = cmp.Or(key, f.Name)
		all = append(all, Field{StructField: f, Key: key, Required: options == ""})
	}
	return all
}

// Query returns the fields of a request that are not zero, as the query of a URL.
func Query(request any) url.Values {
	query := make(url.Values)
	v := reflect.Indirect(reflect.ValueOf(request))
	for _, f := range Fields(v.Type()) {
		if value := v.FieldByIndex(f.Index); !value.IsZero() {
			query.Set(f.Key, fmt.Sprint(value.Interface()))
		}
	}
	return query
}

// ParseQuery sets the fields of the struct that request points to. If strict is set, it refuses
// unknown and repeated parameters, so that a typing error does not widen what a request affects.
func ParseQuery(raw string, request any, strict bool) error {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return fmt.Errorf("the query cannot be read; percent-encode its values: %w", err)
	}
	v := reflect.ValueOf(request).Elem()
	var known []string
	for _, f := range Fields(v.Type()) {
		known = append(known, f.Key)
		if query.Has(f.Key) && !f.InPath {
			if err := set(v.FieldByIndex(f.Index), query.Get(f.Key)); err != nil {
				return fmt.Errorf("%s: %w", f.Key, err)
			}
		}
	}
	for key, values := range query {
		switch {
		case !strict:
		case !slices.Contains(known, key):
			return fmt.Errorf("there is no parameter %.100q; this path has %q", key, known)
		case len(values) > 1:
			return fmt.Errorf("%s is given %d times; give it once", key, len(values))
		}
	}
	return nil
}

func set(v reflect.Value, text string) error {
	if list, ok := v.Addr().Interface().(*IDList); ok {
		return list.UnmarshalText([]byte(text))
	}
	switch {
	case text == "": // as if the parameter were left out
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%.100q is neither true nor false", text)
		}
		v.SetBool(b)
	default:
		bits := 31
		if v.Kind() == reflect.Int64 { // such as the position in a stream
			bits = 63
		}
		n, err := strconv.ParseUint(text, 10, bits)
		if err != nil {
			return fmt.Errorf("%.100q is not a whole number from 0 to %d", text, uint64(1)<<bits-1)
		}
		v.SetInt(int64(n)) //nolint:gosec // it has at most 63 bits
	}
	return nil
}

// Check returns an error if a required text of a request is empty, or a field with the tag enum
// has another value.
func Check(request any) error {
	v := reflect.Indirect(reflect.ValueOf(request))
	for _, f := range Fields(v.Type()) {
		if f.Type.Kind() != reflect.String {
			continue
		}
		text := v.FieldByIndex(f.Index).String()
		enum := strings.Fields(f.Tag.Get("enum"))
		switch {
		case text == "" && f.Required:
			return fmt.Errorf("%s is missing", f.Key)
		case text != "" && len(enum) > 0 && !slices.Contains(enum, text):
			return fmt.Errorf("%s is %.100q; it must be one of %q", f.Key, text, enum)
		}
	}
	return nil
}
