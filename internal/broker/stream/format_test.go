package stream

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Text("session", naming.StreamID("name", ""))
		f.Text("session of a tenant", naming.StreamID("name", "acme"))
		f.Text("subscription", naming.StreamFilter{
			Tenant: "acme", Stream: "name", Start: "$last=1", Topics: "a/#",
		}.String())
		f.Text("requests", pageRequest)
		f.Constants("starts", "FromPosition")
		f.Constants("records", "kindMarker")
		f.Bytes("marker", newRecord(kindMarker))

		numbers := numberingOfLevel8(11).withRun(20, 23, 1<<50).withTrimmed(12, 12)
		decoded, err := decodeNumbering(f.Bytes("numbering", numbers.encode()))
		require.NoError(t, err)
		require.Equal(t, numbers, decoded)
		asked := map[string]Stream{"name": {Filters: []string{"a/#", "b"}, Limits: Limits{Age: 30, Bytes: 31}}}
		heard, err := decodeSettings(f.Bytes(settingsRequest, encodeSettings(asked)))
		require.NoError(t, err)
		require.Equal(t, asked, heard)

		ps := newPostings(1000)
		ps.add(1001, "b")
		ps.add(1002, "a")
		ps.add(1300, "b")
		ps.through = 1400
		parts, d := ps.encode()
		found, err := findInPart(nil, f.Bytes("part", parts[0]), ps.span, "b")
		require.NoError(t, err)
		require.Equal(t, []uint64{1001, 1300}, found)
		d.before = 900
		d.parts[0].position = 1401
		require.Equal(t, d, decodeDirectory(f.Bytes("directory", d.encode())))

		r := Request{
			SessionID: "id", Filter: "a/#", Start: Start{FromLast, 2}, Through: 3, Limit: 4, Follow: true,
		}
		formattest.Full(t, &r)
		read, err := decodeRequest(f.Bytes("request", r.encode()))
		require.NoError(t, err)
		require.Equal(t, r, read)

		p := &Page{Messages: []Message{{5, formattest.Timed()}}, Next: 6, Last: 7, Missed: true, Bytes: 8}
		answer, err := encodeAnswer(p, nil)
		require.NoError(t, err)
		page, err := decodeAnswer(f.Bytes("page", answer))
		require.NoError(t, err)
		require.Equal(t, p.Messages[0].Payload, page.Messages[0].Payload)
		page.Messages[0].Message = p.Messages[0].Message
		require.Equal(t, p, page)
		for i, known := range answerErrors[1:] {
			answer, _ = encodeAnswer(nil, known)
			_, err = decodeAnswer(f.Bytes(fmt.Sprint("error ", i+1), answer))
			require.Equal(t, known, err)
		}
	})
}
