package recipienttest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A new way to get messages has one of messageTypes in its signature. So each such name of the
// public API must be in the api of a row, or in withoutRow.

var messageTypes = []string{"Message", "Subscription", "BridgeHost", "PublishEvent", "Broker"}

// withoutRow has the public names that are no recipient of their own, by the reason.
var withoutRow = map[string]string{
	"they are bridges": `kafka.Bridge.Bind kafka.Bridge.Run mqtt.Bridge.Bind mqtt.Bridge.Run
		postgres.Bridge.Bind postgres.Bridge.Run webhook.Bridge.Bind webhook.Bridge.Run`,
	"they give a message to the broker": `shoal.Broker.Publish shoal.Broker.PublishBatch shoal.BridgeHost.Publish
		shoal.BridgeHost.PublishAsync shoal.BridgeHost.PublishEvent shoal.BridgeHost.KeepEvent
		shoal.BridgeHost.SetAside shoal.BridgeHost.SetAsideIncoming`,
	"they look at a message, and nothing waits for them": `shoal.Broker.Retained shoal.BridgeHost.Retained
		shoal.PublishInterceptor.InterceptPublish shoal.WillInterceptor.InterceptWill
		oteltrace.Hook.InterceptPublish rules.Engine.Tester admin.RuleEngine.Tester shoal.WithUserProperties
		document.Concerned document.OfMessage document.OfPublished document.OfSubscribed`,
	"they have a broker, and take no messages": `shoal.New shoal.BrokerOf shoal.Service.Run admin.NewCollector
		builtin.Users.Attach delayed.Publisher.Run presence.Tracker.Run streams.Delete tenants.Manager.Run`,
}

func TestEveryWayToGetMessagesHasARow(t *testing.T) {
	var listed []string
	for _, r := range rows {
		listed = append(listed, r.api...)
	}
	for _, names := range withoutRow {
		listed = append(listed, strings.Fields(names)...)
	}
	found := namesWithMessages(t)
	for _, name := range found {
		assert.True(t, slices.Contains(listed, name), "%s has no row; add one, or say in withoutRow why it needs none", name)
	}
	for _, name := range listed {
		assert.True(t, slices.Contains(found, name), "%s is listed, but is not in the public API", name)
	}
}

// namesWithMessages returns the public functions, methods and fields of a function type whose
// signatures have one of messageTypes.
func namesWithMessages(t *testing.T) (names []string) {
	t.Helper()
	const root = "../../.."
	require.NoError(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && !isPublic(d.Name()):
			return filepath.SkipDir
		case d.IsDir() || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err == nil {
			names = append(names, namesIn(file)...)
		}
		return err
	}))
	return names
}

func isPublic(dir string) bool {
	return !slices.Contains([]string{"internal", "examples", "cmd", "packaging", "testdata", "packets"}, dir) &&
		!strings.HasSuffix(dir, "test") && !strings.HasPrefix(dir, ".")
}

func namesIn(file *ast.File) (names []string) {
	add := func(signature ast.Expr, path ...string) {
		isPrivate := func(name string) bool { return !ast.IsExported(name) }
		if _, isFunc := signature.(*ast.FuncType); isFunc && hasMessages(signature) && !slices.ContainsFunc(path, isPrivate) {
			names = append(names, file.Name.Name+"."+strings.Join(path, "."))
		}
	}
	addMembers := func(typeName string, members *ast.FieldList) {
		for _, m := range members.List {
			for _, name := range m.Names {
				add(m.Type, typeName, name.Name)
			}
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil {
				add(n.Type, n.Name.Name)
			} else {
				add(n.Type, identifiers(n.Recv.List[0].Type)[0], n.Name.Name)
			}
			return false
		case *ast.TypeSpec:
			switch typ := n.Type.(type) {
			case *ast.StructType:
				addMembers(n.Name.Name, typ.Fields)
			case *ast.InterfaceType:
				addMembers(n.Name.Name, typ.Methods)
			default:
				add(typ, n.Name.Name)
			}
		}
		return true
	})
	return names
}

func hasMessages(signature ast.Node) bool {
	return slices.ContainsFunc(identifiers(signature), func(name string) bool {
		return slices.Contains(messageTypes, name)
	})
}

func identifiers(in ast.Node) (names []string) {
	for n := range ast.Preorder(in) {
		if id, ok := n.(*ast.Ident); ok {
			names = append(names, id.Name)
		}
	}
	return names
}
