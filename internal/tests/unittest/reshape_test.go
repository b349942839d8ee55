package unittest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/operate/reshape"
)

type (
	word   string
	number uint8
	inner  struct{ N number }
	outer  struct {
		Word    word
		Time    time.Time
		Pointer *inner
		List    []inner
		Array   [1]inner
		Map     map[word]inner
	}

	plainInner struct{ N uint8 }
	plainOuter struct {
		Word    string
		Time    time.Time
		Pointer *plainInner
		List    []plainInner
		Array   [1]plainInner
		Map     map[string]plainInner
	}
)

func TestTo(t *testing.T) {
	now := time.Now()
	require.NoError(t, reshape.Check[outer, plainOuter]())
	require.Equal(t, plainOuter{
		"a", now, &plainInner{1},
		[]plainInner{{2}},
		[1]plainInner{{3}},
		map[string]plainInner{"b": {4}},
	}, reshape.To[plainOuter](outer{
		"a", now, &inner{1}, []inner{{2}}, [1]inner{{3}}, map[word]inner{"b": {4}},
	}))
	require.Zero(t, reshape.To[plainOuter](outer{}))
}

func TestCheckSeesDifferences(t *testing.T) {
	require.Error(t, reshape.Check[inner, struct{ M uint8 }]())
	require.Error(t, reshape.Check[inner, struct{ N uint16 }]())
	require.Error(t, reshape.Check[[]inner, []struct{ N, M uint8 }]())
	require.Error(t, reshape.Check[map[word]int, map[int]int]())
	require.Error(t, reshape.Check[[1]int, [2]int]())
	require.Error(t, reshape.Check[struct{ n word }, struct{ n string }]())
}

func TestUnexportedFieldsAtTheEndAreLeftOut(t *testing.T) {
	type longer struct {
		N   uint8
		own bool
	}
	require.NoError(t, reshape.Check[inner, longer]())
	require.Equal(t, longer{N: 1}, reshape.To[longer](inner{1}))
	require.Equal(t, inner{1}, reshape.To[inner](longer{N: 1, own: true}))
}

func TestListIsCopied(t *testing.T) {
	type named struct {
		Word word
		Time time.Time
	}
	type plain struct {
		Word string
		Time time.Time
	}
	now := time.Now()
	from := []named{{"a", now}, {"b", now}}
	to := reshape.To[[]plain](from)
	require.Equal(t, []plain{{"a", now}, {"b", now}}, to)
	require.NotSame(t, &from[1].Time, &to[1].Time)
}
