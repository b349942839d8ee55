package expression

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"strings"
	"unicode/utf8"
)

// WithoutByteOrderMark returns JSON without the mark that some programs write in front of it.
func WithoutByteOrderMark(text []byte) []byte { return bytes.TrimPrefix(text, []byte("\ufeff")) }

// parseJSON returns the value of a text. what names the text in an error.
func parseJSON(what string, text []byte) (v any, err error) {
	text = WithoutByteOrderMark(text)
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	err = d.Decode(&v)
	switch {
	case errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%s is not JSON: it is empty", what)
	case err != nil:
		return nil, fmt.Errorf("%s is not JSON: %w", what, err)
	case len(bytes.TrimSpace(text[d.InputOffset():])) > 0:
		return nil, fmt.Errorf("%s is not JSON: it continues after the value", what)
	}
	return exactly(v, !utf8.Valid(text) || hasLoneSurrogate(text)), nil
}

func fromJSON(e *env, args []any) (any, error) {
	text, ok := args[0].(string)
	if !ok {
		return nil, fmt.Errorf("invalid argument for fromJSON (type %T)", args[0])
	}
	e.cost.parsed += int64(len(text))
	if e.cost.parsed > maxJSON {
		return nil, fmt.Errorf("json and fromJSON together read at most %d bytes", maxJSON)
	}
	objects := int64(strings.Count(text, "{")) // at most
	if err := e.cost.allocate(int64(len(text)) + objects*mapCost); err != nil {
		return nil, err
	}
	return parseJSON("the text of fromJSON", []byte(text))
}

// invalidUTF8 stands for a string in which the decoder has replaced something by U+FFFD. Using it
// is an error, and the other values of the payload can still be used.
type invalidUTF8 struct{}

// escape matches an escape of JSON. Its group is a surrogate that is not part of a pair.
var escape = regexp.MustCompile(`(?i)\\(?:ud[89ab]..\\ud[c-f]..|(ud[89a-f]..)|.)`)

func hasLoneSurrogate(text []byte) bool {
	if !bytes.Contains(text, []byte(`\ud`)) && !bytes.Contains(text, []byte(`\uD`)) {
		return false
	}
	for {
		at := escape.FindSubmatchIndex(text)
		if at == nil {
			return false
		}
		if at[2] >= 0 {
			return true
		}
		text = text[at[1]:]
	}
}

// exactly replaces each json.Number. If the decoder has replaced characters, it also replaces each
// value that has U+FFFD in its text or in its key.
func exactly(v any, damaged bool) any {
	switch v := v.(type) {
	case json.Number:
		return parseNumber(string(v))
	case string:
		if damaged && strings.Contains(v, "\ufffd") {
			return invalidUTF8{}
		}
	case []any:
		for i := range v {
			v[i] = exactly(v[i], damaged)
		}
	case map[string]any:
		for key, value := range v {
			if damaged && strings.Contains(key, "\ufffd") {
				value = invalidUTF8{}
			}
			v[key] = exactly(value, damaged)
		}
	}
	return v
}

// JSON returns a result as JSON.
func JSON(v any) ([]byte, error) {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return nil, fmt.Errorf("the result cannot be written as JSON: %w", err)
	}
	// The encoder writes this character for a byte that is not UTF-8.
	if bytes.Contains(text.Bytes(), []byte("\ufffd")) && !isValidUTF8(reflect.ValueOf(v)) {
		return nil, errInvalidUTF8
	}
	return text.Bytes()[:text.Len()-1], nil
}
