# copy-key.sh once|always FROM TO copies the files of the node in the pod $POD. It waits for those that are not issued yet.
mode=$1 from=$2 to=$3 node=node-${POD##*-}
copy() {
	for file in ca.crt "$node.key" "$node.crt"; do
		cmp -s "$from/$file" "$to/$file" && continue
		install -m 400 "$from/$file" "$to/.new" && mv -f "$to/.new" "$to/$file" || return 1
	done
}
until copy && [ "$mode" = once ]; do sleep 5; done
