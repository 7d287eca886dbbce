#!/usr/bin/env bash
# controllers.sh DIRECTORY: builds the controllers of Flux and Argo CD from their Go modules, and
# copies their CRDs. This takes about ten minutes on two cores, so run.sh keeps the result.
set -euo pipefail
out=$1
mkdir -p "$out/bin"
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT
cd "$work"
export CGO_ENABLED=0

# Takes a module and a directory. `go install` would refuse the modules' replace directives.
download() { cp --recursive --no-preserve mode "$(go mod download -json "$1" | jq --raw-output .Dir)" "$2"; }
# Without optimization, the build is much shorter.
build() { go build -C "$1" -mod=mod -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' -o "$out/bin/$1" "$2"; }

# Release 3.2.12 does not compile, and later ones need a nested module that is not published.
download github.com/argoproj/argo-cd/v3@v3.2.11 argocd
mkdir argocd/cmd/pods
cat >argocd/cmd/pods/main.go <<'END'
package main

import (
	"log"

	controller "github.com/argoproj/argo-cd/v3/cmd/argocd-application-controller/commands"
	repo "github.com/argoproj/argo-cd/v3/cmd/argocd-repo-server/commands"
	"github.com/spf13/cobra"
)

func main() {
	root := &cobra.Command{}
	root.AddCommand(controller.NewCommand(), repo.NewCommand())
	log.Fatal(root.Execute())
}
END
build argocd ./cmd/pods
install -D --mode 644 --target-directory "$out/argocd" argocd/manifests/crds/app{lication,project}-crd.yaml

export GOTOOLCHAIN=go1.27.3
download github.com/fluxcd/helm-controller@v1.7.3 helm-controller
download github.com/fluxcd/source-controller@v1.9.6 source-controller
go mod edit -C helm-controller -dropreplace github.com/fluxcd/helm-controller/api
build helm-controller .
install -D --mode 644 --target-directory "$out/flux" {helm,source}-controller/config/crd/bases/*.yaml
