package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// FuzzCommands checks that damaged commands return errors, and leave no Entry without a message.
func FuzzCommands(f *testing.F) {
	for _, line := range []string{
		"claim a client clean by=ann will=3", "move a client 1 a whole from=1 2:two 3:three",
		"change a client 1 1:one ended=1 offline filter=f", "release a client 1", "routes a 1 f=1/1/1",
		"begins a client 1", "accept a client 1", "committing a client 1 5:five",
		"lock a client 1 0 1:7 2:8", "unlock a client 1:7",
	} {
		cmd, err := commandOf(strings.Fields(line))
		require.NoError(f, err)
		f.Add(cmd)
	}
	e := session.Entry{Seq: 3, Fresh: true, Msg: &session.Message{Origin: &session.Origin{At: 1}}}
	f.Add(append(DedupRecordsCommand(), append(RecordDelivered("client", 1, 0, &e), RecordReleased("p", 7, 9)...)...))
	f.Add(RestoreLockCommand(lockOf("client", 1, 2).Append(nil)))
	f.Add(StoreCommand(StoreBegin, 7))
	f.Add(WillsCommand([]byte("\x06client\x01\x00\x02\x01\x00")))
	f.Fuzz(func(t *testing.T, cmd []byte) {
		s := newScenario()
		s.do(strings.Fields("up a"))
		s.do(strings.Fields("claim a client"))
		s.do(strings.Fields("move a client 1 - none"))
		s.do(strings.Fields("change a client 1 1:one 4:four"))
		_ = s.state.Apply(1, "a", cmd)
		for _, k := range s.state.view().allSessions {
			for _, e := range k.Entries {
				require.True(t, e.Msg != nil || e.State == session.Done)
			}
		}
	})
}

// FuzzSnapshots checks that a State and its restored snapshot behave alike for all further
// commands.
func FuzzSnapshots(f *testing.F) {
	f.Add([]byte("\x00\x01\x02\x10\x21\x32\x43\x54\x65\x76\x87"), 4)
	f.Add([]byte("\x00\x01\x02\x13\x20\x30\x17\x03\x24\x34\x45\x10\x20"), 8)
	f.Fuzz(func(t *testing.T, choices []byte, at int) {
		choices = choices[:min(len(choices), 200)]
		s := newScenario()
		var restored *scenario
		for i, c := range choices {
			if i == at {
				restored = restore(t, s)
			}
			line := s.choose(c)
			brings := s.do(line)
			if restored != nil {
				require.Equal(t, brings, restored.do(line), "%v", line)
			}
		}
		if restored != nil {
			require.Equal(t, s.state.describe(), restored.state.describe())
			require.Equal(t, s.state.Applied(), restored.state.Applied())
		}
	})
}

// restore returns a scenario with a snapshot of another one's State.
func restore(t *testing.T, s *scenario) *scenario {
	t.Helper()
	var b bytes.Buffer
	require.NoError(t, s.state.Snapshot(slices.Values([][]byte{{7}}))(&b))
	again := newScenario()
	others := 0
	require.NoError(t, again.state.Restore(&b, func(r *codec.Reader) error {
		others++
		require.Equal(t, byte(7), r.Byte())
		return r.Err()
	}))
	require.Equal(t, 1, others)
	require.Equal(t, s.state.describe(), again.state.describe())
	again.index = s.index
	return again
}

// choose returns a line of a scenario that is mostly valid in the current State.
func (s *scenario) choose(c byte) []string {
	node, client := string('a'+rune(c&3%3)), string('x'+rune(c>>2&1))
	epoch := uint64(0)
	at := "-"
	if o := s.state.Placement(client); o != nil {
		epoch = o.Epoch
		at = "-" + o.Owner
	}
	var line string
	switch c >> 4 {
	case 0, 1:
		line = "up " + node
	case 2:
		line = "down " + node + " " + string('a'+rune((c+1)&3%3))
	case 3, 4:
		line = fmt.Sprintf("claim %s %s will=%d", node, client, c>>3&1)
	case 5, 6, 7:
		line = fmt.Sprintf("move %s %s %d %s whole from=%d since=%d 9:nine", node, client, epoch,
			at, c&7, s.index)
	case 8, 9, 10:
		line = fmt.Sprintf("change %s %s %d %d:%d filter=t/%d", node, client, epoch, 10+c&7, c, c&1)
	case 11:
		line = fmt.Sprintf("change %s %s %d ended=%d offline", node, client, epoch, 10+c&7)
	case 12:
		line = fmt.Sprintf("release %s %s %d", node, client, epoch)
		if c&2 != 0 {
			line = fmt.Sprintf("accept %s %s %d", node, client, epoch)
		}
	case 13:
		line = fmt.Sprintf("published %s %d", client, epoch)
		if c&2 != 0 {
			line = fmt.Sprintf("begins %s %s %d", node, client, epoch)
		}
	case 14:
		line = fmt.Sprintf("unlock %s %s 1:%d", node, client, c&1)
		if o := s.state.Placement(client); o != nil && c&8 != 0 {
			line = fmt.Sprintf("lock %s %s %d %d 1:%d", node, client, o.MovedEpoch, o.FailoverIndex, c&1)
		}
	default:
		line = fmt.Sprintf("routes %s %d t/%d=1/0/0 $share/g/t=%d/1/1", node, s.index, c&1, c&3)
	}
	return strings.Fields(line)
}
