package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"time"
	"uuid"
)

type object = map[string]any

// billOfMaterials returns an SBOM in the JSON format of CycloneDX 1.6.
func billOfMaterials(shoal *component, others []*component, now time.Time) ([]byte, error) {
	var components []object
	dependencies := []object{shoal.dependencies()}
	for _, c := range others {
		components = append(components, c.describe("library"))
		dependencies = append(dependencies, c.dependencies())
	}
	return json.MarshalIndent(object{
		"bomFormat":    "CycloneDX",
		"specVersion":  "1.6",
		"serialNumber": "urn:uuid:" + uuid.New().String(),
		"version":      1,
		"metadata": object{
			"timestamp": now.UTC().Format(time.RFC3339),
			"authors":   []object{{"name": "The Shoal project"}},
			"component": shoal.describe("application"),
		},
		"components":   components,
		"dependencies": dependencies,
	}, "", "  ")
}

// packageURL returns the name by which scanners look a component up.
func (c *component) packageURL() string {
	if c.version == "" {
		return fmt.Sprintf("pkg:%s/%s", c.kind, c.name)
	}
	return fmt.Sprintf("pkg:%s/%s@%s", c.kind, c.name, url.QueryEscape(c.version))
}

func (c *component) describe(kind string) object {
	o := object{
		"type": kind, "name": c.name, "bom-ref": c.packageURL(), "purl": c.packageURL(),
		"licenses": []object{{"expression": c.expression()}},
	}
	if c.version != "" {
		o["version"] = c.version
	}
	if c.sum != "" {
		o["properties"] = []object{{"name": "go.sum", "value": c.sum}}
	}
	return o
}

func (c *component) dependencies() object {
	uses := []string{}
	for used := range c.uses {
		uses = append(uses, used.packageURL())
	}
	slices.Sort(uses)
	return object{"ref": c.packageURL(), "dependsOn": uses}
}
