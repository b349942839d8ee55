package admin_test

import (
	"bytes"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/stretchr/testify/require"
)

// The schemas of the OpenAPI document are read as JSON Schema. Package internal/dev/openapitest
// checks the document itself.

var spec = sync.OnceValues(func() (any, error) {
	text, err := os.ReadFile("openapi.json")
	if err != nil {
		return nil, err
	}
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	convertNullable(doc)
	return doc, err
})

// convertNullable replaces the one keyword of the document that JSON Schema writes differently.
func convertNullable(node any) {
	o, _ := node.(object)
	if o["nullable"] == true {
		o["type"] = []any{o["type"], "null"}
	}
	for _, child := range o {
		convertNullable(child)
	}
}

// below returns the object at a path of keys, or nil.
func below(node any, keys ...string) object {
	o, _ := node.(object)
	for _, key := range keys {
		o, _ = o[key].(object)
	}
	return o
}

// compiled has the results of compile, by the text of their schemas.
var compiled sync.Map

// compile compiles a schema, which may refer to the components of the document.
func compile(doc any, schema object) (*jsonschema.Schema, error) {
	key := fmt.Sprint(schema)
	if known, ok := compiled.Load(key); ok {
		return known.(*jsonschema.Schema), nil
	}
	root := maps.Clone(schema)
	root["components"] = below(doc, "components")
	c := jsonschema.NewCompiler()
	c.AssertFormat()
	if err := c.AddResource("response.json", root); err != nil {
		return nil, err
	}
	s, err := c.Compile("response.json")
	if err == nil {
		compiled.Store(key, s)
	}
	return s, err
}

// conforms returns an error if a response is not what the OpenAPI document says for its route.
func conforms(pattern string, status int, header http.Header, body []byte) error {
	doc, err := spec()
	if err != nil {
		return err
	}
	method, path := split(pattern)
	responses := below(doc, "paths", path, strings.ToLower(method), "responses")
	if responses == nil {
		return fmt.Errorf("the document has no %s", pattern)
	}
	response := below(responses, fmt.Sprint(status))
	if response == nil {
		ref := fmt.Sprint(below(responses, "default")["$ref"])
		response = below(doc, strings.Split(ref, "/")[1:]...)
	}
	mediaType, _, _ := mime.ParseMediaType(header.Get("Content-Type"))
	schema := below(response, "content", mediaType, "schema")
	if schema == nil {
		return fmt.Errorf("the document has no response %d of the type %q", status, mediaType)
	}
	var texts [][]byte
	switch mediaType {
	case "application/json":
		texts = [][]byte{body}
	case "application/x-ndjson":
		texts = slices.Collect(bytes.Lines(body))
	}
	s, err := compile(doc, schema)
	if err != nil {
		return err
	}
	for _, text := range texts {
		value, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
		if err != nil {
			return err
		}
		if err := s.Validate(value); err != nil {
			return err
		}
	}
	return nil
}

func TestTheDocumentRefusesWrongAnswers(t *testing.T) {
	header := http.Header{"Content-Type": {"application/json"}}
	const pattern = "GET /api/v2/bans"
	require.NoError(t, conforms(pattern, 200, header, []byte(`{"items":[{"user":"a"}]}`)))
	for _, wrong := range []string{`{}`, `{"items":null}`, `{"items":[{"usr":"a"}]}`, `{"items":[{"user":1}]}`, ``} {
		require.Error(t, conforms(pattern, 200, header, []byte(wrong)), wrong)
	}
	require.Error(t, conforms(pattern, 400, header, []byte(`"a string"`)))
	require.Error(t, conforms(pattern, 200, http.Header{"Content-Type": {"text/plain"}}, nil))
}
