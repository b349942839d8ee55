package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/adminapi"
)

const (
	noFiles         = cobra.ShellCompDirectiveNoFileComp
	completeTimeout = 3 * time.Second
)

// complete returns the completion for a kind of argument. Errors only leave the list empty.
func (c *ctl) complete(kind string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string,
	) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
		defer cancel()
		var names []string
		add := func(name string) {
			if name == word(name) { // the shell's protocol cannot carry the others
				names = append(names, name)
			}
		}
		switch kind {
		case "CLIENT":
			page, _ := get[api.Page[api.Client]](ctx, c, "/clients", api.ClientQuery{Prefix: prefix})
			for _, client := range page.Items {
				add(client.ClientID)
			}
		case "NODE":
			status, _ := get[api.Status](ctx, c, "/status", nil)
			for _, node := range status.Nodes {
				add(node.Name)
			}
		case "FILE":
			return nil, cobra.ShellCompDirectiveDefault
		}
		return names, noFiles
	}
}

func completeFlag(cmd *cobra.Command, flag string, fn cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, fn); err != nil {
		panic(err) // there is no such flag, which every run would show
	}
}
