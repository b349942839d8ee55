package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"time"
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
		"serialNumber": "urn:uuid:" + randomUUID(),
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

// randomUUID returns a UUID of version 4.
func randomUUID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // it never fails
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
