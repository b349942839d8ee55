package builtin_test

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
)

const workers = "$share/workers/jobs/#"

func TestExplainAndPreviewKnowOfClosedGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{FilterOnDelivery: true})
		reads := rules(t, "allow subscribe jobs/#")
		r.connect("device", r.create(builtin.User{Name: "device", Rules: reads})).Subscribe(1, workers)
		r.connect("other", r.create(builtin.User{Name: "other", Rules: reads, Tenant: "acme"})).Subscribe(1, workers)
		r.connect("plain", r.create(builtin.User{Name: "plain", Rules: reads})).Subscribe(1, "jobs/#")
		r.connect("backend", r.create(builtin.User{Name: "backend", Rules: reads})).Subscribe(1, workers)

		backend := builtin.User{Name: "backend", Rules: rules(t, "allow subscribe "+workers), Version: shoal.AnyVersion}
		effect, err := r.Preview(t.Context(), builtin.Change{User: &backend})
		require.NoError(t, err)
		assert.Equal(t, builtin.Effect{Clients: 2, Losing: 1}, effect)
		_, err = r.Update(t.Context(), backend)
		require.NoError(t, err)

		explain := func(user, filter string) builtin.Verdict {
			v, err := r.Explain(t.Context(), user, shoal.AccessRequest{Action: shoal.ActionSubscribe, Topic: filter})
			require.NoError(t, err)
			return v
		}
		assert.Contains(t, explain("backend", workers).Reason, "has the rule: allow subscribe "+workers)
		assert.True(t, explain("other", workers).Allowed)
		assert.False(t, explain("backend", "jobs/#").Allowed)
		for user, filter := range map[string]string{"device": workers, "backend": "$share/workers/#"} {
			v := explain(user, filter)
			assert.False(t, v.Allowed)
			assert.Equal(t, `rules name the shared group "workers", and none of them allows this user to join it with that filter`, v.Reason)
		}
	})
}

func TestGroupStaysClosedThroughExportsAndBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from := start(t, builtin.Config{})
		password := from.create(builtin.User{Name: "device", Rules: rules(t, "allow subscribe jobs/#; deny subscribe $share/audit")})
		backend := from.create(builtin.User{Name: "backend", Rules: rules(t, "allow subscribe $share/workers/jobs/%u")})
		check := func(to *rig, what string) {
			device := to.connect("device", password)
			assert.False(t, device.MaySubscribe(workers), what)
			assert.False(t, device.MaySubscribe("$share/audit/jobs/#"), what)
			assert.True(t, device.MaySubscribe("$share/open/jobs/#"), what)
			assert.True(t, to.connect("backend", backend).MaySubscribe("$share/workers/jobs/backend"), what)
		}
		for _, formats := range [][]builtin.Format{{builtin.YAML}, {builtin.CSV}, {builtin.MosquittoPasswords, builtin.MosquittoACL}} {
			var files []builtin.File
			for _, format := range formats {
				var data bytes.Buffer
				require.NoError(t, from.Export(t.Context(), &data, builtin.ExportOptions{Format: format, Hashes: true}))
				files = append(files, builtin.File{Data: data.Bytes(), Format: format})
			}
			to := start(t, builtin.Config{})
			_, err := to.Import(t.Context(), builtin.ImportOptions{}, files...)
			require.NoError(t, err)
			check(to, string(formats[0]))
		}

		var backup bytes.Buffer
		_, err := from.b.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		to := start(t, builtin.Config{})
		_, err = to.b.Restore(t.Context(), &backup, shoal.BackupOptions{TempDir: t.TempDir()})
		require.NoError(t, err)
		check(to, "backup")
	})
}

func TestGroupOpensWithTheLastRuleThatNamesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		reads, joins := rules(t, "allow subscribe jobs/#"), rules(t, "allow subscribe "+workers)
		password := r.create(builtin.User{Name: "device", Rules: reads})
		r.create(builtin.User{Name: "first", Rules: joins})
		r.create(builtin.User{Name: "second", Rules: joins})
		r.edit("first", func(u *builtin.User) { u.Rules = append(u.Rules, reads...) })
		r.edit("first", func(u *builtin.User) { u.Rules = reads })
		assert.False(t, r.connect("device", password).MaySubscribe(workers))
		r.edit("second", func(u *builtin.User) { u.Rules = reads })
		assert.True(t, r.connect("device", password).MaySubscribe(workers))
	})
}
