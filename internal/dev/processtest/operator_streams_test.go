//go:build integration

package processtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

const readingsStream = "streams: {readings: {filters: [devices/#], max-age: 48h, max-bytes: 1GiB}}\n"

func TestAStreamFromItsSettingsToItsDeletion(t *testing.T) {
	t.Parallel()
	ports := programtest.FreePorts(t, 2)
	s := &server{t: t, tcp: ports[0], http: fmt.Sprint("127.0.0.1:", ports[1])}
	dir := t.TempDir()
	startWith := func(settings string) {
		s.Process = shoal.Start(t, "-conf", write(t, "shoal.yml", settings), "-data-dir", dir,
			"-tcp", fmt.Sprint("127.0.0.1:", s.tcp), "-ws", "", "-http", s.http)
		s.Await(t, started)
	}
	startWith(readingsStream)
	device := programtest.Connect(t, s.tcp, "device", false)
	for i := range 3 {
		device.Publish(1, fmt.Sprint("devices/", i%2), fmt.Sprint("value ", i))
	}
	s.Kill()
	startWith(readingsStream)
	late := programtest.Connect(t, s.tcp, "late", false)
	late.Subscribe(1, "$stream/readings/$since=1h/devices/1")
	late.ExpectPublish("devices/1", "value 1")
	require.Regexp(t, `readings .* 48h.* devices/#`, s.ctl(0, "streams"))
	last := s.ctl(0, "streams", "read", "readings", "devices/0", "--last", "1")
	require.Regexp(t, `\d+ .* devices/0 .*value 2`, last)
	require.NotContains(t, last, "value 0")
	s.Interrupt(t)

	startWith("{}")
	require.Contains(t, s.ctl(0, "streams"), "not in the settings")
	require.Contains(t, s.ctl(0, "status"), "shoalctl streams delete readings")
	s.ctl(0, "streams", "delete", "readings", "-y")
	require.NotContains(t, s.ctl(0, "status"), "readings")
	s.Interrupt(t)

	for settings, want := range map[string]string{
		"streams: [a]":                                  "{NAME: {filters:",
		"streams: {a: {max-age: 1h}}":                   "filters",
		"streams: {a: {filter: [a]}}":                   "filter",
		"streams: {a: {filters: [a/#/b]}}":              "wrong.yml:1",
		"streams: {a: {filters: [a], max-bytes: 10}}":   "give 1024 to",
		"streams: {a: {filters: [a], max-age: }}":       "max-age",
		"streams: {a/b: {filters: [a]}}":                "a name has",
		readingsStream + "limits: {stream-readers: -1}": "negative",
	} {
		status, _, stderr := shoal.Output(t, "", "-check", "-conf", write(t, "wrong.yml", settings))
		require.NotZero(t, status, settings)
		require.Contains(t, stderr, want, settings)
	}
}

func TestStreamsInABrowser(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", readingsStream))
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	c.Publish(1, "devices/note", hostile)
	for i := range 30 {
		c.Publish(1, "devices/pump", fmt.Sprintf(`{"bar": %d, "<b>flow</b>": %d}`, i%7, i))
	}
	b := newBrowser(t)
	b.do(chromedp.Navigate(strings.TrimSpace(s.ctl(0, "dashboard"))))
	b.open("Streams")
	b.see("td", "of 1")
	b.shoot("streams")
	b.click("td a", "readings")
	b.see("td .payload", "<img src=x onerror=alert(1)>")
	b.see(".legend li", "devices/pump <b>flow</b>")
	b.await(`document.querySelector(".plot canvas")?.clientHeight > 100`)
	b.shoot("stream")
	b.fill("filter", "devices/note\r")
	b.miss(".plot canvas", "")
	b.miss("td", "devices/pump")
}
