/** The etcd version that members report. Clients use it to decide which features are available. */
export const API_VERSION = '3.6.0';
