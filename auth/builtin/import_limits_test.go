package builtin_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
)

// withRoles returns a file of dynamic security in which the client ann has the given roles.
func withRoles(roles, more string) string {
	return `{"defaultACLAccess": {"publishClientReceive": true},
	"clients": [{"username": "ann", "roles": [` + roles + `], ` + dynsecPassword + `}],` + more + `
	"roles": [
		{"rolename": "exact", "allowwildcardsubs": false, "acls": [
			{"acltype": "subscribePattern", "topic": "#", "allow": true}]},
		{"rolename": "nothing", "allowwildcardsubs": false},
		{"rolename": "news", "allowwildcardsubs": true, "acls": [
			{"acltype": "subscribePattern", "topic": "news/#", "allow": true}]}]}`
}

func TestImportRoleWithoutWildcards(t *testing.T) {
	for roles, allowed := range map[string]map[string]bool{
		`{"rolename": "exact"}`: {"secret/a": true, "secret/#": false, "+/a": false, "$share/g/#": false},
		`{"rolename": "news"}`:  {"news/#": true},

		`{"rolename": "nothing", "priority": 1}, {"rolename": "news"}`: {"news/a": true, "news/#": false},
		`{"rolename": "nothing"}, {"rolename": "news", "priority": 1}`: {"news/#": true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, builtin.Config{FilterOnDelivery: true})
			r.mustImport(builtin.ImportOptions{}, withRoles(roles, ""))
			ann := r.connect("ann", "pw")
			for filter, want := range allowed {
				assert.Equal(t, want, ann.MaySubscribe(filter), "%s: %s", roles, filter)
				v, err := r.Explain(t.Context(), "ann",
					shoal.AccessRequest{Action: shoal.ActionSubscribe, Topic: filter})
				require.NoError(t, err)
				assert.Equal(t, want, v.Allowed, "%s: %s: %s", roles, filter, v.Reason)
			}
		})
	}
}

func TestImportRefusesLimitsThatItCannotConvert(t *testing.T) {
	const anonymous = `"anonymousGroup": "g", "groups": [{"groupname": "g", "roles": [{"rolename": "exact"}]}],`
	for file, want := range map[string]string{
		withRoles(`{"rolename": "exact"}, {"rolename": "news", "priority": 1}`, ""): "only some wildcards",
		withRoles("", anonymous): "anonymous clients",

		`{"clients": [], "roles": [{"rolename": "r", "acls": [
			{"acltype": "subscribePattern", "topic": "$share/#", "allow": false}]}]}`: "all shared groups",
		`{"version": "4.3", "auth_mnesia": [], "blacklist": [{"who": {"peerhost": "192.0.2.1"}}]}`: "shoalctl bans add",
	} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, builtin.Config{})
			_, err := r.Import(t.Context(), builtin.ImportOptions{},
				builtin.File{Name: "f.json", Data: []byte(file)})
			require.ErrorContains(t, err, want)
		})
	}
}

func TestImportDenialOfASharedGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{FilterOnDelivery: true})
		r.mustImport(builtin.ImportOptions{}, `{"defaultACLAccess": {"publishClientReceive": true},
		"clients": [{"username": "ann", "roles": [{"rolename": "r"}], `+dynsecPassword+`}],
		"roles": [{"rolename": "r", "acls": [
			{"acltype": "subscribePattern", "topic": "$share/workers/#", "allow": false},
			{"acltype": "subscribePattern", "topic": "jobs/#", "allow": true}]}]}`)
		ann := r.connect("ann", "pw")
		assert.True(t, ann.MaySubscribe("jobs/#"))
		assert.False(t, ann.MaySubscribe("$share/workers/jobs/#"))
	})
}
