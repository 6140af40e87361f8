package payload

// PrefixSetting is the prefix of the message that changes a setting of the cluster; its content is name=value.
const PrefixSetting = "mtm.setting"
