package document_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/bridge/document"
)

func TestEventsNameTheTenant(t *testing.T) {
	for id, want := range map[string]string{
		"$shoal/tenant/acme/a/b": `"client":"$shoal/tenant/acme/a/b","tenant":"acme","ownId":"a/b"}`,
		"a/b":                    `"client":"a/b"}`,
	} {
		text, err := json.Marshal(document.OfSessionEnded("", id))
		require.NoError(t, err)
		require.Contains(t, string(text), want)
	}
}
