package http_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	authhttp "github.com/shoalmq/shoal/auth/http"
)

func TestOnlyAnExplicitAnswerMeansThatAUserIsDeleted(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, body, _ := strings.Cut(r.URL.Query().Get("name"), " ")
		code, err := strconv.Atoi(status)
		if err != nil {
			code = http.StatusOK
		}
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	}))
	defer service.Close()
	a, err := authhttp.New(authhttp.Config{
		AuthURL: service.URL, ExistsURL: service.URL, Method: http.MethodGet,
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, a.Close()) }()
	for answer, deleted := range map[string]bool{
		"410": true, "200 0": true,
		"200 1": false, "200": false, "204": false, "403": false, "404": false, "500 0": false,
	} {
		exists, err := a.UserExists(t.Context(), answer)
		require.Equal(t, deleted, !exists && err == nil, answer)
	}
}
