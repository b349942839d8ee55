package topics_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/topics"
)

func TestRewrite(t *testing.T) {
	for _, c := range []struct{ client, broker, topic, want string }{
		{"old/+/temp", "sensors/+/temperature", "old/a/temp", "sensors/a/temperature"},
		{"old/+/temp", "sensors/+/temperature", "old/+/temp", "sensors/+/temperature"},
		{"old/+/temp", "sensors/+/temperature", "old//temp", "sensors//temperature"},
		{"old/+/temp", "sensors/+/temperature", "old/#", ""},
		{"old/+/temp", "sensors/+/temperature", "+/a/temp", ""},
		{"old/+/temp", "sensors/+/temperature", "old/a/temp/x", ""},
		{"old/+/temp", "sensors/+/temperature", "old/a", ""},
		{"old/+", "new/+", "old/#", ""},
		{"+site/+id/#", "d/+id/+site/#", "s/i/a/b", "d/i/s/a/b"},
		{"+site/+id/#", "d/+id/+site/#", "s/i", "d/i/s"},
		{"+site/+id/#", "d/+id/+site/#", "s/+/#", "d/+/s/#"},
		{"/a/#", "b/#", "/a/", "b/"},
		{"a/#", "/b/#", "a/x", "/b/x"},
		{"#", "legacy/#", "$SYS/x", ""},
		{"old/#", "#", "old/$SYS/x", ""},
		{"old/#", "#", "old", ""},
		{"$aws/things/+", "things/+", "$aws/things/a", "things/a"},
		{"a/+", "longer/+", "a/" + strings.Repeat("x", 65533), ""},
	} {
		r, err := topics.NewRewrite(c.client, c.broker)
		require.NoError(t, err)
		got, ok := r.ToBroker(c.topic)
		require.Equal(t, c.want, got, "%.80s", c)
		require.Equal(t, c.want != "", ok)
		if ok {
			back, _ := r.ToClient(got)
			require.Equal(t, c.topic, back)
		}
	}
}

func TestRewriteThatDropsALevel(t *testing.T) {
	for _, c := range [][4]string{
		{"a/+site/#", "a/#", "a/s/x/y", "a/x/y"},
		{"a/+site/#", "a/#", "a/s", "a"},
		{"+site/+/+kind/+", "d/+/+", "s/1/k/2", "d/1/2"},
		{"+id/#rest", "alive/+id", "7/x/y", "alive/7"},
		{"+site/#", "#", "s/$SYS/x", ""},
		{"+site/#", "#", "s", ""},
	} {
		r, err := topics.NewRewrite(c[0], c[1])
		require.NoError(t, err)
		got, _ := r.ToBroker(c[2])
		require.Equal(t, c[3], got, c)
		_, back := r.ToClient(got)
		require.False(t, back, c)
	}
}

func TestRewriteNeedsTwoTemplatesThatFit(t *testing.T) {
	for _, c := range [][3]string{
		{"a/+", "b", "the same wildcards"},
		{"a/+/+", "b/+", "give it a name"},
		{"a/#", "b/+x/#", "the same wildcards"},
		{"a/+x", "b/+y", "the same wildcards"},
		{"a/+x", "b/#x", "the same wildcards"},
		{"+x/+x", "+x/+x", "twice"},
		{"#/a", "#", `in "#/a"`},
		{"a", "b+", `in "b+"`},
		{"", "b", `in ""`},
		{"$share/g/a", "b", "leave out $share"},
	} {
		_, err := topics.NewRewrite(c[0], c[1])
		require.ErrorContains(t, err, c[2])
	}
}

// A name stays a name, and comes back as it was, if it can come back.
func FuzzRewrite(f *testing.F) {
	f.Add("+site/+id/#", "d/+id/+site/#", "s/i/a/b")
	f.Fuzz(func(t *testing.T, client, broker, name string) {
		r, err := topics.NewRewrite(client, broker)
		if err != nil || topics.ValidateName(name) != nil {
			return
		}
		if got, ok := r.ToBroker(name); ok {
			require.NoError(t, topics.ValidateName(got))
			if back, ok := r.ToClient(got); ok {
				require.Equal(t, name, back)
			}
		}
	})
}
