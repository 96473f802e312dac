deployment: blog
previews: {node_role: worker}
