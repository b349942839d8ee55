package program

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
)

var (
	goOption = regexp.MustCompile(`\{?\bWith[A-Z]\w+`)
	// An error for a wrong argument starts with the name of its function. The server checks its
	// keys itself, before it calls that.
	wrongCall   = regexp.MustCompile(`^(shoal: |redis: |badger: |disk: )?(With|Set)[A-Z]\w+($|[:(]| %)`)
	settingWord = regexp.MustCompile(`[(;] ?(-?[a-z][a-z0-9.-]*[a-z])|or ([a-z-]+): true`)
)

// onlyForPrograms has parts of the messages that the server cannot print, by the reason.
var onlyForPrograms = map[string][]string{
	"it has no subscriptions of its own":                       {"see WithSharedStrategy", " (WithLimits)", "WithBatchSubscription", "add WithStorage"},
	"it registers all hooks that it creates":                   {"tenants.Manager", "to shoal.WithHook", "to WithHook in a value"},
	"it always has one authenticator, and at most one cluster": {"WithAnonymous", "WithCluster given more"},
	"it gives no node a store of its own":                      {"remove WithStorage"},
	"it refuses such keys itself":                              {"it needs WithTLSConfig", "WithClusterName has an effect"},
	"it does not wrap its cluster":                             {"pass it to WithCluster directly"},
	"it chooses memory itself if it has no store":              {"accept that with WithMemoryOnly"},
}

// An operator of the server cannot call a function of Go. So a message that names an option must
// also name a key or a flag that exists, or have the option in braces for settingNames.
func TestAdviceNamesSettingsOfTheServer(t *testing.T) {
	const format = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	files, err := testcache.Go(t, "list", "-deps", "-f", format, "./cmd/shoal").Output()
	require.NoError(t, err)
	settings := settingsIn(reflect.TypeFor[config.Config](), "")
	for option, name := range settingNames {
		assert.True(t, settings[name] || option == "TLSCommonName" || option == "Audience", "%s is no setting", name)
	}
	namesSetting := func(text string) bool {
		return slices.ContainsFunc(settingWord.FindAllStringSubmatch(text, -1), func(m []string) bool {
			return settings[m[1]+m[2]]
		})
	}
	used := make(map[string]bool)
	isForPrograms := func(text string) (found bool) {
		for _, parts := range onlyForPrograms {
			for _, part := range parts {
				if strings.Contains(text, part) {
					used[part] = true
					found = true
				}
			}
		}
		return found
	}
	for path := range strings.Lines(string(files)) {
		for _, text := range textsIn(t, strings.TrimSpace(path)) {
			for _, option := range goOption.FindAllString(text, -1) {
				if name, braced := strings.CutPrefix(option, "{"); braced {
					assert.Contains(t, settingNames, name, "%s%s", path, text)
				} else if !namesSetting(text) && !isForPrograms(text) && !wrongCall.MatchString(text) {
					t.Errorf("%s%q names no setting of the server", path, text)
				}
			}
		}
	}
	for _, parts := range onlyForPrograms {
		for _, part := range parts {
			assert.True(t, used[part], "no message has %q", part)
		}
	}
}

// settingsIn returns the keys and the flags in a type of the configuration.
func settingsIn(of reflect.Type, prefix string) map[string]bool {
	all := make(map[string]bool)
	if of.Kind() != reflect.Struct {
		return all
	}
	for f := range of.Fields() {
		inner := prefix
		if key := f.Tag.Get("key"); key != "" {
			all[prefix+key] = true
			inner += key + "."
		}
		if flag := f.Tag.Get("flag"); flag != "" {
			all["-"+flag] = true
		}
		maps.Copy(all, settingsIn(f.Type, inner))
	}
	return all
}

// textsIn returns the strings in a file of Go. Those that are joined with + are one text.
func textsIn(t *testing.T, path string) (texts []string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	var join func(ast.Node) string
	join = func(n ast.Node) string {
		if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
			return join(sum.X) + join(sum.Y)
		}
		if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, err := strconv.Unquote(literal.Value)
			require.NoError(t, err)
			return text
		}
		return ""
	}
	ast.Inspect(file, func(n ast.Node) bool {
		text := join(n)
		if text != "" {
			texts = append(texts, text)
		}
		return text == ""
	})
	return texts
}
