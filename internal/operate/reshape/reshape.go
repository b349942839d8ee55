// Package reshape converts between two types that differ only in the names of the types in them.
//
// Package shoal declares its public types itself, and the internal packages have types with the
// same fields. A Go conversion cannot convert between the two if a field has such a type too. The
// conversion here uses reflection, so it is not for the path of a message.
package reshape

import (
	"fmt"
	"reflect"
)

// To returns from as a T. It may share slices, maps and pointers with from. To panics if the types
// do not have the same shape, which a test can rule out with Check.
func To[T any](from any) (to T) {
	set(reflect.ValueOf(&to).Elem(), reflect.ValueOf(from))
	return to
}

func set(to, from reflect.Value) {
	t := to.Type()
	switch kind := t.Kind(); {
	case t == from.Type():
		to.Set(from)
	case kind == reflect.Struct:
		for i := range min(t.NumField(), from.NumField()) {
			set(to.Field(i), from.Field(i))
		}
	case from.IsZero():
	case kind == reflect.Pointer:
		to.Set(reflect.New(t.Elem()))
		set(to.Elem(), from.Elem())
	case kind == reflect.Slice:
		to.Set(reflect.MakeSlice(t, from.Len(), from.Len()))
		fallthrough
	case kind == reflect.Array:
		for i := range from.Len() {
			set(to.Index(i), from.Index(i))
		}
	case kind == reflect.Map:
		to.Set(reflect.MakeMapWithSize(t, from.Len()))
		for k, v := range from.Seq2() {
			key, value := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
			set(key, k)
			set(value, v)
			to.SetMapIndex(key, value)
		}
	case kind == reflect.String:
		to.SetString(from.String())
	default:
		to.Set(from.Convert(t))
	}
}

// Check returns an error unless A and B have the same shape: the same kinds and, in structs, the
// same exported fields in the same order. One of two structs may end with unexported fields, which
// To leaves out.
func Check[A, B any]() error { return check(reflect.TypeFor[A](), reflect.TypeFor[B]()) }

func check(a, b reflect.Type) error {
	switch kind := a.Kind(); {
	case a == b:
		return nil
	case kind != b.Kind(), kind == reflect.Array && a.Len() != b.Len():
		return fmt.Errorf("%v and %v differ", a, b)
	case kind == reflect.Struct:
		return checkFields(a, b)
	case kind == reflect.Map:
		if err := check(a.Key(), b.Key()); err != nil {
			return err
		}
		fallthrough
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Array:
		return check(a.Elem(), b.Elem())
	}
	return nil
}

func checkFields(a, b reflect.Type) error {
	if a.NumField() < b.NumField() {
		a, b = b, a
	}
	for i := range a.NumField() {
		f := a.Field(i)
		if i >= b.NumField() {
			if f.IsExported() {
				return fmt.Errorf("%v has %s, which %v lacks", a, f.Name, b)
			}
			continue
		}
		g := b.Field(i)
		if f.Name != g.Name || !f.IsExported() {
			return fmt.Errorf("%v has %s where %v has %s; both must be the same exported field",
				a, f.Name, b, g.Name)
		}
		if err := check(f.Type, g.Type); err != nil {
			return fmt.Errorf("%v.%s: %w", a, f.Name, err)
		}
	}
	return nil
}
