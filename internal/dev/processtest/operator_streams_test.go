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
	"github.com/shoalmq/shoal/packets"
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
	b.see(".chart", "devices/pump <b>flow</b>")
	b.await(`document.querySelector(".plot canvas")?.clientHeight > 100`)
	b.shoot("stream")
	b.fill("filter", "devices/note\r")
	b.miss(".plot canvas", "")
	b.miss("td", "devices/pump")
}

func TestTheLastThousandOfAStream(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", readingsStream))
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	for i := range 1010 {
		c.Publish(packets.QoS(i/1009), "devices/camera", fmt.Sprintf(`{"n": %d, "image": "%07000d"}`, i, 0))
	}
	b := s.dashboard()
	b.visit("history?stream=readings&last=1000")
	b.see("tbody tr:first-child", `"n": 1009,`)
	b.see("tbody tr:nth-child(1000):last-child", `"n": 10,`)
}

// recordLabels makes window.labels have the texts that are drawn on each canvas, by the name of
// its plot.
const recordLabels = `{
	window.labels = {};
	const fillText = CanvasRenderingContext2D.prototype.fillText;
	CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
		const { actualBoundingBoxLeft, actualBoundingBoxAscent, actualBoundingBoxDescent } = this.measureText(text);
		(labels[this.canvas.closest(".plot").ariaLabel.split(",")[0]] ??= []).push({
			text, left: x - actualBoundingBoxLeft, height: (actualBoundingBoxAscent + actualBoundingBoxDescent) / devicePixelRatio,
		});
		fillText.call(this, text, x, y);
	};
}`

func TestPlotsOfOrdinaryReadings(t *testing.T) {
	longtest.Only(t, "it starts a browser")
	t.Parallel()
	s := start(t, "-conf", write(t, "shoal.yml", readingsStream))
	s.Await(t, started)
	c := programtest.Connect(t, s.tcp, "c", false)
	c.Publish(1, "devices/7", "offline")
	for i := range 20 {
		c.Publish(1, "devices/7", fmt.Sprintf(`{"ts":%d,"temp":%g,"meter":%d,"leak":0.000%d,"a":1,"b":-2e21,"c":3e-9,`+
			`"gps":{"height":%d}}`, 1799097246740+i*1000, 26.5+float64(i%4), 12345676+i, 1+i%3, i))
	}
	b := s.dashboard()
	b.do(chromedp.EmulateViewport(1440, 860, chromedp.EmulateScale(2)), chromedp.Evaluate[chromedp.Void](recordLabels))
	drawn := func(b *browser, plot, pattern string) {
		b.t.Helper()
		b.await(fmt.Sprintf(`labels[%q]?.some((l) => /^%s$/.test(l.text))`, plot, pattern))
	}
	t.Run("the size of labels", func(t *testing.T) {
		b := b.in(t)
		b.do(chromedp.EmulateViewport(1300, 860, chromedp.EmulateScale(2)))
		drawn(b, "Connected clients", "2")
		require.GreaterOrEqual(t, run(b, chromedp.Evaluate[float64](`labels["Connected clients"].at(-1).height`)), 7.0)
		b.shoot("overview-ratio-2")
	})
	b.visit("history?stream=readings")
	t.Run("scales", func(t *testing.T) {
		b := b.in(t)
		drawn(b, "devices/7 temp", "28")
		drawn(b, "devices/7 meter", "12,345,680")
		drawn(b, "devices/7 leak", `0\.0002\d*`)
		require.Empty(t, run(b, chromedp.Evaluate[[]string](
			`Object.values(labels).flat().filter((l) => l.left < 0 && !l.text.includes(":")).map((l) => l.text)`)))
		b.shoot("plots")
	})
	t.Run("the choice of series", func(t *testing.T) {
		b := b.in(t)
		b.see(".series", "6 of 8 series")
		b.see(".series", "1 message has no number")
		b.see(`.series [aria-pressed="false"]`, "devices/7 ts")
		b.click(".series button", "gps.height")
		drawn(b, "devices/7 gps.height", "10")
		b.click(".series button", "temp")
		b.miss(".chart", "temp")
	})
	t.Run("on a phone", func(t *testing.T) {
		b := b.in(t)
		b.do(chromedp.EmulateViewport(phoneWidth, 720, chromedp.EmulateScale(2)))
		b.await(element("td .payload", "temp") + fmt.Sprint(".getBoundingClientRect().right <= ", phoneWidth))
		b.fitsAPhone("stream")
	})
}
