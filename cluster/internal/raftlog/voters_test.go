package raftlog

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// parseSelection reads servers such as "a:fit b:gone c:fit-". A node with a minus sign has no vote.
func parseSelection(most int, text string) voterSelection {
	b := voterSelection{maxVoters: most}
	for f := range strings.FieldsSeq(text) {
		name, how, _ := strings.Cut(f, ":")
		how, spare := strings.CutSuffix(how, "-")
		s := map[string]availability{
			"fit": available, "present": changing, "gone": absent,
			"released": longAbsent,
		}[how]
		b.servers = append(b.servers, serverState{name, !spare, s})
	}
	return b
}

// converge applies changes until there are no more, and returns the voters.
func (b voterSelection) converge(t *testing.T) string {
	t.Helper()
	for range 3 * len(b.servers) {
		c := b.next()
		if c == (voterChange{}) {
			var voters []string
			for _, s := range b.servers {
				if s.voter {
					voters = append(voters, s.name)
				}
			}
			return strings.Join(voters, " ")
		}
		for i := range b.servers {
			if b.servers[i].name == c.name {
				require.NotEqual(t, c.promote, b.servers[i].voter,
					"a step that changes nothing: %+v of %+v", c, b)
				b.servers[i].voter = c.promote
			}
		}
	}
	require.Fail(t, "it does not converge", "%+v", b)
	return ""
}

func TestVoterSelection(t *testing.T) {
	for _, tt := range []struct {
		what  string
		most  int
		seats string
		want  string
	}{
		{"one alone", 5, "a:fit", "a"},
		{"two", 5, "a:fit b:fit-", "a b"},
		{"three", 5, "a:fit b:fit-  c:fit-", "a b c"},
		{"a fourth is spare", 5, "a:fit b:fit c:fit d:fit-", "a b c"},
		{"five", 5, "a:fit b:fit c:fit d:fit- e:fit-", "a b c d e"},
		{"seven", 5, "a:fit b:fit c:fit d:fit e:fit f:fit- g:fit-", "a b c d e"},
		{"an even number is asked for", 4, "a:fit b:fit- c:fit- d:fit- e:fit-", "a b c"},
		{"two are asked for", 2, "a:fit b:fit- c:fit-", "a b"},
		{"one is asked for", 1, "a:fit b:fit- c:fit-", "a"},
		{"four as an earlier version has made them", 5, "a:fit b:fit c:fit d:fit", "a b c d"},
		{"more than may", 3, "a:fit b:fit c:fit d:fit e:fit", "a b c d e"},
		{"one gone and replaced", 5, "a:gone b:fit c:fit d:fit-", "b c d"},
		{"two gone, one spare", 5, "a:gone b:gone c:fit d:fit e:fit f:fit-", "b c d e f"},
		{"two gone and replaced", 5, "a:gone b:gone c:fit d:fit e:fit f:fit- g:fit-", "c d e f g"},
		{"gone without a spare node", 5, "a:gone b:fit c:fit", "a b c"},
		{"released without a spare node: nothing is won", 5, "a:released b:fit c:fit", "a b c"},
		{
			"one of five released: nothing is won", 5, "a:released b:fit c:fit d:fit e:fit",
			"a b c d e",
		},
		{"two of five released", 5, "a:released b:released c:fit d:fit e:fit", "c d e"},
		{
			"one of five released, another one gone", 5, "a:released b:gone c:fit d:fit e:fit",
			"a b c d e",
		},
		{"one of four released", 5, "a:released b:fit c:fit d:fit", "b c d"},
		{
			"not below a majority of seven", 7, "a:released b:released c:fit d:fit e:fit",
			"a b c d e",
		},
		{"not below a majority: one of two", 5, "a:released b:fit", "a b"},
		{"nobody who is there", 5, "a:present b:fit c:fit d:fit-", "a b c"},
		{"a spare node that is not fit", 5, "a:gone b:fit c:fit d:present-", "a b c"},
		{"back, and another one is gone", 5, "a:fit- b:gone c:fit d:fit", "a c d"},
	} {
		t.Run(tt.what, func(t *testing.T) {
			require.Equal(t, tt.want, parseSelection(tt.most, tt.seats).converge(t))
		})
	}
}

// Voters are replaced one at a time. If the available nodes have a majority before, they have one
// after each change. The changes come to an end.
func TestVoterSelectionKeepsAMajority(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 20000 {
		b := voterSelection{maxVoters: 1 + rng.IntN(7)}
		for i := range 1 + rng.IntN(8) {
			b.servers = append(b.servers, serverState{fmt.Sprint(i), rng.IntN(2) == 0, availability(rng.IntN(4))})
		}
		if !b.hasQuorum() {
			continue
		}
		start := fmt.Sprintf("%+v", b)
		for c := b.next(); c != (voterChange{}); c = b.next() {
			for i := range b.servers {
				if b.servers[i].name == c.name {
					require.NotEqual(t, c.promote, b.servers[i].voter)
					require.Equal(t, b.servers[i].availability == available, c.promote, start)
					b.servers[i].voter = c.promote
				}
			}
			require.True(t, b.hasQuorum(), "%s: no majority after %+v: %+v", start, c, b)
		}
	}
}

// hasQuorum reports whether the available nodes have a majority.
func (b voterSelection) hasQuorum() bool {
	voters, fits := 0, 0
	for _, s := range b.servers {
		if s.voter {
			voters++
			if s.availability == available {
				fits++
			}
		}
	}
	return fits > voters/2
}
