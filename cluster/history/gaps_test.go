package history_test

import (
	"bytes"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestGapsOfAGroupsBacklog(t *testing.T) {
	// backlog lets m and n wait for a member that is offline, until b joins the group.
	backlog := func(s *script, qos int) (b *actor) {
		s.persistent("a", group).drop()
		s.wait(5 * time.Second)
		s.pub().sends("m", qos).sends("n", qos)
		return s.persistent("b", group)
	}
	// hangs lets a member wait with its acknowledgement, while the other one gets m and n.
	hangs := func(d time.Duration) func(*script) {
		return func(s *script) {
			a, b := s.persistent("a", group), s.persistent("b", group)
			s.wait(5 * time.Second)
			s.pub().pub1("first").pub1("m").pub1("n")
			a.got("first", 1)
			s.wait(d)
			b.got("n", 1).got("m", 1)
			a.add(history.Event{Kind: history.Acknowledge, PacketID: 1})
		}
	}
	copies := func(kills, qos, n int) func(*script) {
		return func(s *script) {
			b := backlog(s, qos)
			for range kills {
				s.fault(history.FaultKill, "n2")
			}
			for range n {
				if qos == 2 {
					b.got2("m")
				} else {
					b.got("m", 1, dup)
				}
			}
		}
	}
	for name, tc := range map[string]struct {
		write   func(*script)
		violate history.Rule
		counted string
	}{
		"overtaken":        {func(s *script) { backlog(s, 1).got("n", 1).got("m", 1) }, "", "group-order 1"},
		"a member hangs":   {hangs(2 * time.Second), "", "group-order 1"},
		"a member is slow": {hangs(time.Second), history.Disorder, ""},
		"no member of the group": {func(s *script) {
			s.persistent("a", group).drop()
			b := s.persistent("b", "t")
			s.pub().pub1("m").pub1("n")
			b.got("n", 1).got("m", 1)
		}, history.Disorder, ""},
		"a copy after a failure":       {copies(1, 1, 2), "", "group-backlog-copy 1"},
		"two copies after a failure":   {copies(1, 1, 3), history.Repeated, ""},
		"two copies after two kills":   {copies(2, 1, 3), "", "group-backlog-copy 1"},
		"three copies after two kills": {copies(2, 1, 4), history.Repeated, ""},
		"a copy without a failure":     {copies(0, 1, 2), history.Repeated, ""},
		"a copy of QoS 2":              {copies(1, 2, 2), history.ExactlyOnce, ""},
		"a copy without a backlog": {func(s *script) {
			b := s.persistent("b", group)
			s.wait(5 * time.Second)
			s.pub().pub1("m")
			s.fault(history.FaultKill, "n2")
			b.got("m", 1).got("m", 1).ping()
		}, history.Repeated, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := new(script)
			tc.write(s)
			r := history.Check(s.h, history.Options{Without: []history.Rule{history.DupFlag}})
			if tc.violate == "" {
				require.Empty(t, r.Violations)
				require.Contains(t, r.Summary.String(), tc.counted)
				return
			}
			require.Len(t, r.Violations, 1)
			require.Equal(t, tc.violate, r.Violations[0].Rule)
			require.NotContains(t, r.Summary.String(), "group-")
		})
	}
}

func TestRetainedMessageComesAgainOnlyAfterAFault(t *testing.T) {
	again := func(kills, copies int) func(*script) {
		return func(s *script) {
			s.pub().pub2("m", retain)
			k := s.persistent("k", "t").got2("m", retain).drop()
			for range kills {
				s.fault(history.FaultKill, "n1")
			}
			k = k.at("n2").open(keep, present)
			for range copies {
				k.got2("m", retain)
			}
		}
	}
	run(t, []scenario{
		{"once after a kill", again(1, 1), nil},
		{"twice after a kill", again(1, 2), one(history.ExactlyOnce)},
		{"without a fault", again(0, 1), one(history.ExactlyOnce)},
	}, history.Options{})
}

func TestRepetitionWithoutDup(t *testing.T) {
	repeats := func(kills, qos int) func(*script) {
		return func(s *script) {
			k := s.persistent("k", "t")
			p := s.as("pub", "n2").open(keep).sends("m", 2, id(1)).drop()
			for range kills {
				s.fault(history.FaultKill, "n2")
			}
			p.at("n3").open(keep, present).pub2("m", id(1))
			if qos == 2 {
				k.got2("m").got2("m", id(2))
			} else {
				k.got("m", 1).drop().open(keep, present).got("m", 1, id(2))
			}
		}
	}
	run(t, []scenario{
		{"a copy of QoS 1 after a kill", repeats(1, 1), nil},
		{"a copy of QoS 1 without a fault", repeats(0, 1), one(history.Repeated)},
		{"a copy of QoS 2 after a kill", repeats(1, 2), one(history.ExactlyOnce)},
	}, history.Options{})
}

func TestEachAcceptedGapIsInTheManual(t *testing.T) {
	source, err := os.ReadFile("gaps.go")
	require.NoError(t, err)
	manual, err := os.ReadFile("../../docs/gaps.md")
	require.NoError(t, err)
	names := regexp.MustCompile(`(?m)^\tgap\w+: +"(.+)",$`).FindAllStringSubmatch(string(source), -1)
	require.NotEmpty(t, names)
	for _, name := range names {
		isListed := bytes.Contains(manual, []byte("| `"+name[1]+"` |"))
		require.True(t, isListed, "docs/gaps.md has no gap %s", name[1])
	}
}
