package config_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

func TestSettingsHaveNoSecrets(t *testing.T) {
	path := file(t, `
storage-url: redis://:hunter2@127.0.0.1:6379/0
mqtt: {sources: [db, web], info: {token: hunter2hunter2hunter2}}
sources:
  db: {type: postgres, url: "postgres://ann:hunter2@127.0.0.1/db?sslpassword=hunter2"}
  web: {type: http, auth-url: "https://127.0.0.1/login?k=hunter2", headers: ["X-Key: hunter2"]}
bridges:
  hook: {type: webhook, url: "https://127.0.0.1/services/hunter2", filters: ["#"], secret: hunter2}
  up: {type: mqtt, addresses: ["mqtt://127.0.0.1:1"], client-id: c, user-name: ann, password: hunter2,
    topics: [{filter: "#"}]}
`)
	list := load(t, []string{"-conf", path}).Settings(map[string]string{"data-dir": "data"})
	require.NotContains(t, fmt.Sprint(list), "hunter2")
	require.Contains(t, fmt.Sprint(list), "{sources.db.url postgres://xxxxx@127.0.0.1/db?xxxxx "+path)
	require.Contains(t, list, config.Setting{Key: "data-dir", Value: "data"})
}
