package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
)

// validator collects the mistakes in the main settings, or in the file of a datasource or a bridge.
type validator struct {
	l       *Loaded
	leaves  []leaf                   // the keys with their values
	origins map[string]string        // see Loaded.origins
	section string                   // what precedes the paths of this validator in origins
	givenBy func(path string) string // see Loaded.GivenBy
	errs    []error
}

func (v *validator) origin(path string) string { return v.origins[v.section+path] }

func (v *validator) given(path string) bool { return v.origin(path) != "" }

func (v *validator) bad(path, format string, args ...any) {
	v.errs = append(v.errs, fmt.Errorf("%s: %s", v.givenBy(path), fmt.Sprintf(format, args...)))
}

func (v *validator) warn(path, format string, args ...any) {
	v.l.Notes = append(v.l.Notes, v.givenBy(path)+": "+fmt.Sprintf(format, args...))
}

// usageError returns all mistakes as a UsageError, or nil if there are none.
func (v *validator) usageError() error {
	if len(v.errs) == 0 {
		return nil
	}
	return &UsageError{joinMistakes(v.errs)}
}

func (v *validator) oneOf(path string, n, from, to int) {
	if n < from || n > to {
		v.bad(path, "%d is not one of %d to %d", n, from, to)
	}
}

func (v *validator) word(path, word string, words ...string) {
	if !slices.Contains(words, word) {
		named := slices.DeleteFunc(slices.Clone(words), func(w string) bool { return w == "" })
		v.bad(path, "%q is not one of %s", redact.Word(word), strings.Join(named, ", "))
	}
}

// needs checks keys that have no effect while the key master is off. If master is missing, it was
// probably forgotten, which is a mistake. If it is set to off, there is only a warning. value is
// what switches it on.
func (v *validator) needs(master string, on bool, value string, keys ...string) {
	i := slices.Index(keys, v.firstSet(keys...))
	switch {
	case on || i < 0:
	case v.given(master):
		v.warn(keys[i], "it is not used, because %s switches it off", v.givenBy(master))
	default:
		v.bad(keys[i], "it would have no effect; set %s to %s, or remove it", master, value)
	}
}

// hasValue reports whether one of the keys was set to something else than 0 or an empty text.
func (v *validator) hasValue(paths ...string) bool {
	return slices.ContainsFunc(v.leaves, func(l leaf) bool {
		return slices.Contains(paths, l.path) && v.given(l.path) && !l.value.IsZero()
	})
}

// required reports a source or a bridge that lacks a key.
func (v *validator) required(key string, present bool) { v.requires("", true, key, present) }

// pair checks a certificate and its key, which must both be set or both be empty.
func (v *validator) pair(certPath, cert, keyPath, key string) {
	switch {
	case cert != "" && key == "":
		v.bad(certPath, "it requires %s, which is missing", keyPath)
	case cert == "" && key != "":
		v.bad(keyPath, "it requires %s, which is missing", certPath)
	}
}

// secret sets *to, the value of the key path, to the contents of file, the value of the key
// filePath. If both keys are set, a flag overrides the environment, which overrides the file.
func (v *validator) secret(path string, to *string, filePath, file string) {
	direct, indirect := precedence(v.origin(path)), precedence(v.origin(filePath))
	switch {
	case file == "", *to != "" && direct > indirect:
	case *to != "" && direct == indirect:
		v.bad(filePath, "%s is set too; set only one of them", v.givenBy(path))
	default:
		var err error
		*to, err = textfile.ReadSecret(file)
		if err != nil {
			v.bad(filePath, "%v", err)
		}
	}
}
