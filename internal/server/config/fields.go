package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// field describes a field of a settings struct: a key with a value, or a section with further keys.
type field struct {
	path    string // for example mqtt.tcp
	key     string
	keys    []string // key, and its older names
	flag    string
	def     string
	is      string   // the kind of value; see Config
	empty   string   // what a key without a value means; see empty.go
	names   []string // of the numbers, as name=number
	only    string
	doc     string
	comqtt  string
	older   bool // the key is described only among comqtt's keys
	index   []int
	kind    reflect.Type
	section bool // the field is a struct
	list    bool // the field is a slice of structs
	named   bool // the field is a slice of Named
}

// fieldsOf returns the fields of the struct t, whose section has the given path. The keys of
// an embedded struct belong to the same section.
func fieldsOf(t reflect.Type, path string) []field {
	known, ok := fieldsByType.Load(t)
	if !ok {
		known, _ = fieldsByType.LoadOrStore(t, readFields(t))
	}
	all := slices.Clone(known.([]field))
	for i := range all {
		all[i].path = join(path, all[i].key)
	}
	return all
}

// fieldsByType has the results of readFields, because the tags are long and slow to search.
var fieldsByType sync.Map

// readFields returns the fields of a struct without their paths.
func readFields(t reflect.Type) (all []field) {
	for _, f := range reflect.VisibleFields(t) {
		key := f.Tag.Get("key")
		if f.Anonymous || key == "-" {
			continue
		}
		named := f.Type == reflect.TypeFor[[]Named]()
		all = append(all, field{
			key: key, keys: append([]string{key}, strings.Fields(f.Tag.Get("key2"))...),
			flag: f.Tag.Get("flag"),
			def:  f.Tag.Get("default"), is: f.Tag.Get("is"), only: f.Tag.Get("only"),
			doc: cmp.Or(f.Tag.Get("doc"), f.Tag.Get("comqtt")), comqtt: f.Tag.Get("comqtt"),
			names: numberNames[f.Tag.Get("names")], index: f.Index, kind: f.Type,
			named: named, empty: f.Tag.Get("empty"),
			older:   f.Tag.Get("doc") == "" && f.Tag.Get("comqtt") != "",
			section: f.Type.Kind() == reflect.Struct,
			list: !named && f.Type.Kind() == reflect.Slice &&
				f.Type.Elem().Kind() == reflect.Struct,
		})
	}
	return all
}

func join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

// leaf is a key with its value.
type leaf struct {
	field
	value reflect.Value
}

// leaves returns all keys of the struct that cfg points to, including those in its sections,
// sources and bridges, but not those in lists of sections.
func leaves(cfg any) []leaf {
	return leavesOf(reflect.ValueOf(cfg).Elem())
}

func leavesOf(v reflect.Value) []leaf { return walk(v, "", "", false) }

// allLeaves is leaves with the keys in lists of sections.
func allLeaves(cfg any) []leaf { return walk(reflect.ValueOf(cfg).Elem(), "", "", true) }

func walk(v reflect.Value, path, only string, lists bool) (all []leaf) {
	for _, f := range fieldsOf(v.Type(), path) {
		f.only = cmp.Or(f.only, only)
		value := v.FieldByIndex(f.index)
		switch {
		case f.section:
			all = append(all, walk(value, f.path, f.only, lists)...)
		case f.named:
			named, _ := reflect.TypeAssert[[]Named](value)
			for i := range named {
				all = append(all, named[i].leaves(f.path, lists)...)
			}
		case !f.list:
			all = append(all, leaf{f, value})
		case lists:
			for i := range value.Len() {
				all = append(all, walk(value.Index(i), fmt.Sprintf("%s[%d]", f.path, i), f.only, true)...)
			}
		}
	}
	return all
}

func setDefaults(v reflect.Value) {
	for _, l := range leavesOf(v) {
		if l.def != "" {
			if err := l.set(l.value, l.def); err != nil {
				// The tests load all defaults.
				panic(fmt.Sprintf("config: the default of %s: %v", l.path, err))
			}
		}
	}
}

// text returns the value in the format that set parses.
func text(v reflect.Value) string {
	if v.Kind() == reflect.Slice {
		var parts []string
		for i := range v.Len() {
			parts = append(parts, v.Index(i).String())
		}
		return strings.Join(parts, ",")
	}
	return fmt.Sprint(v.Interface())
}
