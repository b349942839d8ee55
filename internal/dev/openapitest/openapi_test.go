// Package openapitest checks the description of the HTTP API with a library for OpenAPI.
package openapitest

import (
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/stretchr/testify/require"
)

// The tests of package admin check each response against this document.
func TestDocumentIsValid(t *testing.T) {
	loader := openapi3.NewLoader()
	doc, err := loader.LoadFromFile("../../../admin/openapi.json")
	require.NoError(t, err)
	require.NoError(t, doc.Validate(loader.Context))
	require.NotNil(t, doc.Paths.Value("/api/v2/bans"))
}
