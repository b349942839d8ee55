//go:build integration && linux

package relay

import "testing"

func TestMatch(t *testing.T) {
	for _, tc := range []struct {
		filter, topic string
		want          bool
	}{
		{"a/b", "a/b", true},
		{"a/b", "a", false},
		{"a", "a/b", false},
		{"a/b", "a/c", false},
		{"a/#", "a", true},
		{"a/#", "a/b/c", true},
		{"#", "a/b", true},
		{"a/#", "b", false},
		{"+/b", "a/b", true},
		{"+", "a/b", false},
		{"a/+", "a", false},
		{"a/+/c", "a/b/c", true},
		{"a/+", "a/", true},
	} {
		if got := match(tc.filter, tc.topic); got != tc.want {
			t.Errorf("match(%q, %q) = %v", tc.filter, tc.topic, got)
		}
	}
}

func TestRoutes(t *testing.T) {
	var r routes[int]
	r.subscribe("a/+", 1)
	r.subscribe("a/b", 2)
	if got := r.find([]byte("a/b")); len(got) != 2 {
		t.Error(got)
	}
	if got := r.find([]byte("a/c")); len(got) != 1 || got[0] != 1 {
		t.Error(got)
	}
	r.remove(1, []string{"a/+"})
	if got := r.find([]byte("a/b")); len(got) != 1 || got[0] != 2 {
		t.Error(got)
	}
	r.remove(2, []string{"a/b"})
	if got := r.find([]byte("a/b")); len(got) != 0 || len(r.exact) != 0 {
		t.Error(got, r.exact)
	}
}
