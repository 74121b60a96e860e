package authn

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const gitHub = "https://token.actions.githubusercontent.com"

// ownerClaims lists the known issuers at which anyone can get an account. Each
// has the claims whose values a stranger cannot choose, the best one first.
var ownerClaims = map[string][]string{
	// Any repository can call a public workflow, and get its job_workflow_ref.
	gitHub: {"repository_owner_id", "repository_id", "repository_owner", "repository", "enterprise_id", "enterprise", "workflow_ref", "sub"},

	"https://gitlab.com":          {"namespace_id", "project_id", "namespace_path", "project_path", "groups_direct", "email", "sub"},
	"https://agent.buildkite.com": {"organization_id", "organization_slug", "pipeline_id", "sub"},
	"https://accounts.google.com": {"hd", "email", "sub"},
	"https://app.terraform.io": {
		"terraform_organization_id", "terraform_organization_name", "terraform_project_id", "terraform_workspace_id", "terraform_full_workspace", "sub",
	},
	// This tenant has all personal Microsoft accounts.
	"https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0": {"oid", "email", "sub"},
}

// gitHubOwner finds the owner in a subject. Each repository chooses the parts
// of its own subjects, and may leave the owner out.
var gitHubOwner = regexp.MustCompile(`(^|:)(repo|workflow_ref|(repository|repository_owner|enterprise)(_id)?):`)

func isPublic(issuer string) bool { return ownerClaims[issuer] != nil }

// Warnings returns the settings that are valid, but may admit strangers.
func (c *Config) Warnings() (warnings []string) {
	for _, is := range c.Issuers {
		if is.AssumeEmailVerified {
			const text = `the issuer %q has "assume_email_verified", so whoever can edit an address there can sign in as its owner: prefer "sub" or "groups"`
			warnings = append(warnings, fmt.Sprintf(text, is.URL))
		}
	}
	for _, r := range c.Rules {
		owners := ownerClaims[r.Issuer]
		namesOwner := func(claim Claim) bool {
			if r.Issuer == gitHub && claim.is("sub") {
				return gitHubOwner.MatchString(claim.Value)
			}
			return claim.is(owners...)
		}
		if isPublic(r.Issuer) && !slices.ContainsFunc(r.allClaims(), namesOwner) {
			const text = `user %q may admit strangers, because anyone can get a token from %s: add a claim that names the owner (%s)`
			warnings = append(warnings, fmt.Sprintf(text, r.User, r.Issuer, strings.Join(owners, ", ")))
		}
	}
	return warnings
}
